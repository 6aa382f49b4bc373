"""Blocking commands: how a command such as BLPOP waits if it finds nothing.

The log never waits.  There such a command acts as in a transaction: it takes an available element,
or answers that there is none.  The client's member tries again whenever one of the command's keys
was filled: see `comitia.frontends.redis.blocked_clients`.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from math import ceil
from typing import Any

from comitia.machines.redis.arguments import INT64_MAX, WRONG_TYPE, CommandError
from comitia.machines.redis.types.container import Container
from comitia.machines.redis.types.doubles import double
from comitia.machines.reply import Failure

Args = Sequence[bytes]


@dataclass(frozen=True, slots=True)
class BlockingSpec:
    """The properties of a blocking command; the first argument of some functions
    is a `Keyspace`.
    """

    ms: Callable[[Args], int | None]
    """The longest time to wait, 0 for ever; None: no wait.

    Raises Refusal for invalid arguments.
    """
    keys: Callable[[Args], Sequence[bytes]]
    """The keys to wait for."""
    served: Callable[[Any, Args], int]
    """The number of clients with this command that could be answered now.

    Raises Refusal for an error.
    """
    rivals: Callable[[Args], Hashable]
    """Equal for commands that compete for the same elements."""
    settled: Callable[[Any, Args], Args] = lambda db, args: args
    """The command for later attempts, with values such as `$` replaced by their present meaning."""
    changed: Callable[[Any, Args, Failure], Failure | None] = lambda db, args, failure: (
        None if failure == WRONG_TYPE else failure
    )
    """The error for a client that already waits when `served` refuses; None: it goes on waiting."""
    scripts: bool = True
    """May scripts call it?  It never waits there."""


_NO_TIME = Failure("ERR timeout is not a float or out of range")
_NEGATIVE = Failure("ERR timeout is negative")


def patience(data: bytes) -> int:
    """Return the time that a command may wait, in ms, from one in seconds; 0 means for ever."""
    ms = double(data, _NO_TIME) * 1000
    if not -1 < ms <= INT64_MAX:
        raise CommandError(_NEGATIVE)
    return max(ceil(ms), 0)


def taking(
    kind: type[Container],
    keys: Callable[[Args], Sequence[bytes]],
    ms: Callable[[Args], int],
) -> BlockingSpec:
    """Return the `BlockingSpec` of a command that takes elements of the first container
    that is not empty.
    """

    def served(db: Any, args: Args) -> int:
        return next((len(there) for key in keys(args) if (there := db.look(key, kind))), 0)

    return BlockingSpec(ms, keys, served, lambda args: kind)
