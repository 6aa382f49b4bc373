"""Takes one service of a member out of use, while the member votes and serves the others."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from comitia.machines.multiplexer import services_of
from comitia.machines.state_machine import Command, StateMachine
from comitia.service.outcome import FailedOutcomes, NotExecuted, Reason, ReplyCallback, Unknown

REFUSAL_DELAY_S = 0.1
"""Keeps background work that retries at once from spinning."""


def refuse_later(commands: Sequence[Command], done: ReplyCallback, refusal: NotExecuted) -> None:
    """Fail `commands` after a short delay."""
    outcomes = FailedOutcomes([refusal] * len(commands), refusal)
    asyncio.get_running_loop().call_later(REFUSAL_DELAY_S, done, outcomes)


class ServiceGate:
    """Knows which services are unavailable at this member, and why.

    The gate refuses new commands of such a service, and gives its writes in flight an unknown
    outcome.  The service's listener dismisses its clients once they have these answers, so that
    they go to another member.  The member still applies the commands of the other members.
    """

    def __init__(self, machine: StateMachine) -> None:
        self._primary, *others = services_of(machine)
        self._secondaries = {name.encode(): name for name in others}
        self._causes: dict[str, dict[str, str]] = {}
        self.closed: dict[str, str] = {}
        """The unavailable services, each with a reason that any client may see."""
        self.on_change: list[Callable[[], None]] = []

    def set(self, cause: str, reasons: dict[str, str]) -> None:
        """Declare all services that `cause` makes unavailable; other causes are not affected."""
        self._causes[cause] = reasons
        closed = {name: reason for each in self._causes.values() for name, reason in each.items()}
        if closed != self.closed:
            self.closed = closed
            for callback in self.on_change:
                callback()

    def service_of(self, command: Command) -> str:
        """Return the service that executes `command`."""
        return self._secondaries.get(command[0], self._primary)

    def refuses(self, commands: Sequence[Command], done: ReplyCallback) -> bool:
        """Return whether any of `commands` is for an unavailable service; if so, fail them all."""
        if (refusal := self.refusal(commands)) is not None:
            refuse_later(commands, done, refusal)
        return refusal is not None

    def outcomes(self, commands: Sequence[Command], logged: bool) -> FailedOutcomes | None:
        """Return the outcomes of `commands` that were in flight when their service was closed."""
        if (refusal := self.refusal(commands)) is None:
            return None
        unknown = Unknown(f"the command is in the log, but its result is unknown: {refusal.text}")
        return FailedOutcomes([unknown if logged else refusal] * len(commands), refusal)

    def refusal(self, commands: Sequence[Command]) -> NotExecuted | None:
        """Return the error for `commands` if any of them is for an unavailable service."""
        for command in commands:
            if reason := self.closed.get(self.service_of(command)):
                return NotExecuted(Reason.UNAVAILABLE, reason)
        return None
