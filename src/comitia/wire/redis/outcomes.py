"""The errors that say whether a command that timed out or was rejected may have been executed.

Such an error is `CODE not executed: why` or `UNKNOWN outcome: why`; every other error is the
command's own reply. docs/applications.md guarantees this format to programs.
"""

from __future__ import annotations

from enum import Enum

_NOT_EXECUTED, _UNKNOWN = "not executed: ", "UNKNOWN"


class CommandOutcome(Enum):
    """What an error says about whether its command was executed."""

    NOT_EXECUTED = "it had no effect and never will"
    UNKNOWN = "it may have been executed, or may still be, once"


def not_executed(code: str, why: str) -> str:
    """Return the error for a command that had no effect."""
    return f"{code} {_NOT_EXECUTED}{why}"


def unknown(why: str) -> str:
    """Return the error for a command whose effect is unknown."""
    return f"{_UNKNOWN} outcome: {why}"


def outcome_of(error: str) -> CommandOutcome | None:
    """Return the outcome that `error` reports; None if the error is the command's own reply.

    The error code may be missing, since some client libraries strip it.
    """
    code, _, rest = error.partition(" ")
    if code == _UNKNOWN:
        return CommandOutcome.UNKNOWN
    if error.startswith(_NOT_EXECUTED) or rest.startswith(_NOT_EXECUTED):
        return CommandOutcome.NOT_EXECUTED
    return None
