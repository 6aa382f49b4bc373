"""Records the commands that scripts of this member's clients executed, for statistics; no state."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence
from functools import wraps
from typing import Any

from comitia.machines.redis.command_spec import Command, Function
from comitia.machines.reply import Reply

Call = tuple[int, Sequence[bytes]]
"""(number of a database, command)."""


class ScriptCallStats:
    """The record of all scripts that clients of this member have run."""

    __slots__ = ("_runs", "counts")

    def __init__(self) -> None:
        self.counts: Counter[bytes] = Counter()
        """The number of executions of each command, by its spelling in the script."""
        self._runs: deque[list[Call]] | None = None  # only if a client monitors

    def note(self, database: int, args: Sequence[bytes]) -> None:
        """Record a command that a script has executed."""
        self.counts[args[0]] += 1
        if self._runs:
            self._runs[-1].append((database, args))

    def begin(self) -> None:
        """Begin the record of a script."""
        if self._runs is not None:
            self._runs.append([])

    def watch(self, wanted: bool) -> None:
        """Start or stop keeping the commands of each script."""
        if not wanted:
            self._runs = None
        elif self._runs is None:
            self._runs = deque()

    def next_run(self) -> list[Call]:
        """Return the commands of the next script, in the order in which the scripts ran."""
        return self._runs.popleft() if self._runs else []


def noted(command: Command) -> Function:
    """Return a function that executes `command`, and notes the start of the script
    if it runs one.
    """
    function = command.function
    if command.group != "scripting" or command.find is None:
        return function

    @wraps(function)
    def begun(db: Any, args: Sequence[bytes]) -> Reply:
        calls = db.databases.calls
        if calls is not None:
            calls.begin()
        reply: Reply = function(db, args)
        return reply

    return begun
