"""Limits guesses of passwords: after many different ones, the next has to wait.

A repeated wrong password is no guess: so a program with an old one locks out no others at the same
address.
"""

from __future__ import annotations

from ipaddress import IPv6Address, ip_address
from time import monotonic
from typing import Final

DIFFERENT: Final = 10
"""The most wrong passwords from one address..."""
WITHIN_S: Final = 60.0
"""...within this time."""
SOURCES: Final = 10_000
"""The number of addresses that are remembered."""


class TooManyAttempts(Exception):
    """A password was not checked; the text gives the reason, and the time of the next check."""


class LoginThrottle:
    """The recent wrong passwords at one member, by address."""

    def __init__(self) -> None:
        self._wrong: dict[str, dict[int, float]] = {}  # fingerprints, with their times

    def check(self, source: str, user: bytes, password: bytes) -> None:
        """Raise Guessing if this password may not be checked yet."""
        wrong = self._wrong.get(_home(source))
        if wrong is None:
            return
        now_s = monotonic()
        for given in [given for given, at_s in wrong.items() if at_s < now_s - WITHIN_S]:
            del wrong[given]
        if len(wrong) >= DIFFERENT and hash((user, password)) not in wrong:
            wait_s = min(wrong.values()) + WITHIN_S - now_s
            raise TooManyAttempts(
                f"password not looked at: {DIFFERENT} different wrong ones came from "
                f"{source or 'there'} within {WITHIN_S:.0f} s; try again in {wait_s:.0f} s"
            )

    def wrong(self, source: str, user: bytes, password: bytes) -> None:
        """Record a wrong password."""
        home = _home(source)
        if home not in self._wrong and len(self._wrong) >= SOURCES:
            del self._wrong[next(iter(self._wrong))]
        self._wrong.setdefault(home, {}).setdefault(hash((user, password)), monotonic())


def _home(source: str) -> str:
    """Return the network that the owner of address `source` controls: with IPv6, a /64."""
    try:
        address = ip_address(source.partition("%")[0])
    except ValueError:  # a Unix socket of this machine has no address
        return source
    if not isinstance(address, IPv6Address):
        return source
    return str(address.ipv4_mapped or address.packed[:8])
