"""Collects the event logs of a cluster's nodes: elections, restarts and the like."""

from __future__ import annotations

import msgspec

from comitia.clients.admin import call
from comitia.node.admin.event_log import NodeEvent
from comitia.ops.cluster_status import cluster_status

DUPLICATE_WINDOW_MS = 2000
"""Events with the same text that several nodes record within this time count as one."""


def collect_events(nodes: tuple[str, ...]) -> tuple[list[NodeEvent], dict[int, str]]:
    """Return the events of all nodes, oldest first, and the error of each node that sent none.

    Raises ClusterUnreachable.
    """
    events: list[NodeEvent] = []
    errors = {}
    for id, at in sorted(cluster_status(nodes).where.items()):
        try:
            code, answer = call("GET", at, "/events")
        except OSError as error:
            code, answer = 0, {"error": error}
        if code == 200:
            events += msgspec.convert(answer, list[NodeEvent])
        elif code == 404:
            errors[id] = "its version keeps no events"
        else:
            errors[id] = str(answer.get("error", code))
    return sorted(events, key=lambda event: event.at_ms), errors


def merge_duplicates(events: list[NodeEvent]) -> list[tuple[int, list[int], str]]:
    """Merge events that several nodes have recorded; return the time, nodes and text of each.

    `events` must be sorted by time.
    """
    rows: list[tuple[int, list[int], str]] = []
    for event in events:
        for at_ms, reporters, text in reversed(rows):
            if at_ms < event.at_ms - DUPLICATE_WINDOW_MS:
                rows.append((event.at_ms, [event.node], event.text))
                break
            if text == event.text and event.node not in reporters:
                reporters.append(event.node)
                break
        else:
            rows.append((event.at_ms, [event.node], event.text))
    return rows
