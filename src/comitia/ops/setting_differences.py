"""Lists the settings, options and library versions in which the members of a cluster differ."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from comitia.node.admin.status import NodeStatus


def setting_differences(found: Mapping[int, NodeStatus]) -> dict[str, dict[str, list[str]]]:
    """Return, for each setting in which nodes differ, the names of the nodes with each value."""
    nodes: dict[str, dict[str, list[str]]] = {}
    for id, status in sorted(found.items()):
        for name, value in status.settings.items():
            nodes.setdefault(name, {}).setdefault(value, []).append(f"n{id}")
    return {name: by_value for name, by_value in sorted(nodes.items()) if len(by_value) > 1}


def describe_differences(found: Mapping[int, NodeStatus]) -> Iterator[str]:
    """Yield a line for each difference, and one for the nodes that could not be compared."""
    for name, by_value in setting_differences(found).items():
        values = "; ".join(f"{', '.join(nodes)}: {value}" for value, nodes in by_value.items())
        if name != "extension":  # `extension_usage` has a line with the reason
            yield f"members differ in {name} ({values})"
    if older := [f"n{id}" for id, status in sorted(found.items()) if not status.settings]:
        yield f"the settings of {', '.join(older)} are not compared: that version reports none"
