"""Checks that every member has room for a large write, because a full disk stops a member."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from comitia.engine.sql.errors import failure
from comitia.service.machine_backend import MachineBackend
from comitia.system import disk

QUESTION: Final = b"space"


class FreeSpace(NamedTuple):
    """The free bytes of one member."""

    member: int
    data: int
    temporary: int
    """Those in the directory where SQLite sorts, and where VACUUM builds its copy."""


def own_free_space(backend: MachineBackend) -> FreeSpace:
    """Return the free space of this member."""
    data = Path(backend.settings.data)
    # SQLite takes the first of these that it may write to.
    candidates = os.getenv("SQLITE_TMPDIR"), os.getenv("TMPDIR"), "/var/tmp", "/usr/tmp", "/tmp"
    usable = (Path(each) for each in candidates if each and os.access(each, os.W_OK | os.X_OK))
    temporary = next(usable, Path())
    return FreeSpace(backend.settings.node, disk.free_bytes(data), disk.free_bytes(temporary))


async def require_everywhere(
    backend: MachineBackend, what: str, data: int, temporary: int = 0
) -> None:
    """Raise HranaError unless each member that answers has that many bytes free for `what`."""
    answered: asyncio.Future[list[bytes]] = asyncio.get_running_loop().create_future()
    backend.service.sql_queries.ask(QUESTION, answered.set_result)
    answers = filter(None, await asyncio.shield(answered))
    others = [msgspec.msgpack.decode(each, type=FreeSpace) for each in answers]
    for space in (own_free_space(backend), *others):
        require(space, what, data, temporary)


def require(space: FreeSpace, what: str, data: int, temporary: int = 0) -> None:
    """Raise HranaError unless `space` has that many bytes for `what`."""
    for needed, free, place in (
        (data, space.data, "data"),
        (temporary, space.temporary, "temporary"),
    ):
        if free < needed:
            raise failure(
                "SQLITE_FULL",
                f"database or disk is full: {what} needs {needed // 10**6:,} MB in the {place} "
                f"directory of n{space.member}, and {free // 10**6:,} MB are free",
            )
