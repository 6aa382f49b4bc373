"""Collects what the parts of a node log."""

from contextlib import contextmanager
from unittest import mock

from comitia.system.logging import Logger


@contextmanager
def captured_logs():
    """Yield a list that gets the facts and the `event` of each line, as in a node's process."""
    lines = []

    def write(level, event, facts):
        lines.append({**facts, "event": event})

    with mock.patch.multiple(Logger, to_logging=False, level="debug", write=write):
        yield lines
