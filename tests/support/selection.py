"""A pytest plugin with the options that divide the tests among the README, CI and a release."""

from __future__ import annotations

from zlib import crc32

import pytest

COMPUTATIONS = tuple(f"tests/{name}/" for name in ("check", "history", "protocols", "sim", "tla"))
"""Searches and simulations: they start no server, and give the same result on every machine."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="leave out the tests marked `heavy`")
    parser.addoption(
        "--part", default="0/1", metavar="K/N", help="run one in N of the `slow` searches"
    )


def pytest_itemcollected(item: pytest.Item) -> None:
    mark = item.get_closest_marker("variants_in_ci")
    if mark and not any(value in mark.args for value in item.callspec.params.values()):
        item.add_marker("campaign")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    part, parts = map(int, config.getoption("--part").split("/"))
    unwanted_marks = {
        "heavy": config.getoption("--quick"),
        "in_memory": config.getoption("--store") != "memory",
    }

    def is_left_out(item: pytest.Item) -> bool:
        marks = {mark.name for mark in item.iter_markers()}
        if any(map(unwanted_marks.get, marks)):
            return True
        is_long_search = "slow" in marks and item.nodeid.startswith(COMPUTATIONS)
        return is_long_search and crc32(item.nodeid.encode()) % parts != part % parts

    left_out = set(filter(is_left_out, items))
    items[:] = [item for item in items if item not in left_out]
    config.hook.pytest_deselected(items=list(left_out))
