"""The passwords of clients and operators, read again when their file changes.

A file may hold several passwords, one per line.  So a password can be changed without locking any
client out: nodes accept both while clients switch from one to the other.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Collection, Iterable
from hashlib import blake2b
from typing import Final

from comitia.kernel import NodeId
from comitia.node.config import ConfigError, invisible_in, passwords_in
from comitia.system.logging import Journal
from comitia.system.periodic import pause

LOOK_S: Final = 5.0

log = Journal("comitia.passwords")


def marks(passwords: Iterable[str]) -> tuple[bytes, ...]:
    """Return marks by which members compare their passwords: too short to guess them."""
    return tuple(blake2b(each.encode(), digest_size=4).digest() for each in passwords)


def difference(
    one: NodeId, ones: Collection[bytes], other: NodeId, others: Collection[bytes]
) -> str | None:
    """Return advice if clients of one node would be refused at the other; otherwise None."""
    if {*ones} & {*others} or not (ones or others):
        return None
    same = "give all nodes the same password_file; they read it again without a restart"
    if ones and others:
        return f"n{one} and n{other} want different passwords of clients: {same}"
    if others:
        one, other = other, one
    return f"n{one} asks clients for a password, and n{other} for none: {same}"


class Passwords:
    """The passwords in a file or, without one, in COMITIA_PASSWORD."""

    def __init__(self, path: str, take: Callable[..., None]) -> None:
        """`take` receives all passwords, at once if there are any, and when the file changes.

        Raises ConfigError.
        """
        self._path, self._take = path, take
        self.found = passwords_in(path, os.environ)
        if self.found:
            self._hand_over()

    def _hand_over(self) -> None:
        if warning := invisible_in(self.found):
            log.warning("check the password", reason=warning)
        self._take(*self.found)

    def renew(self) -> None:
        """Check whether the file has changed; an unusable file has no effect."""
        try:
            found = passwords_in(self._path, os.environ)
        except ConfigError as error:
            log.error("passwords not renewed", reason=f"{error}; those before still count")
            return
        if found != self.found:
            self.found = found
            self._hand_over()
            log.info("passwords renewed", count=len(found))

    async def keep_renewed(self) -> None:
        """Check regularly, until cancelled."""
        while self._path:
            await asyncio.sleep(pause(LOOK_S))
            self.renew()
