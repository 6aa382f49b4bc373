"""The names of faults in the option `--faults` of `comitia torture`, and in its JSON."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TypeVar

import click

from comitia.sim.faults.catalogue import Tool, released_name, select_faults

T = TypeVar("T")


def parse_faults(option: str, tool: Tool, all_faults: Collection[str]) -> tuple[str, ...]:
    """Return the faults that `--faults option` selects, at least one.  Raises UsageError."""
    try:
        selected = select_faults(option, tool, {"all": all_faults})
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    if not selected:
        raise click.UsageError(f"--faults {option} leaves no fault to inject")
    return tuple(selected)


def with_json_keys(by_fault: Mapping[str, T], option: str, tool: Tool) -> dict[str, T]:
    """Return `by_fault` with the keys that a script expects after `--faults option`.

    Each key begins with a fault, which gets its released spelling unless `option` has its name.
    """
    listed = {word.strip() for word in option.split(",")}
    renamed = {}
    for key, value in by_fault.items():
        name, space, remark = key.partition(" ")
        spelling = name if name in listed else released_name(name, tool)
        renamed[spelling + space + remark] = value
    return renamed
