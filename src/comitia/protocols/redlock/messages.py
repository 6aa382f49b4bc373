"""The messages of clients, masters and the resource."""

from __future__ import annotations

from comitia.kernel import Message


class Lock(Message):
    """SET lock value NX PX ttl: `attempt` and the client replace the random value."""

    attempt: int


class Locked(Message):
    """The lock was free, and the client has it now; the master's counter shows `count`."""

    attempt: int
    count: int


class Count(Message):
    """Raise the counter to `token`, if it is lower and the sender still holds the lock."""

    attempt: int
    token: int


class Counted(Message):
    """The counter is at least the token."""

    attempt: int


class Unlock(Message):
    """Free the lock, if the sender holds it."""

    attempt: int


class Use(Message):
    """A write to the resource, with the client's fencing token."""

    token: int


class Used(Message):
    """The write was accepted, or `refused` because of its token."""

    token: int
    refused: bool


MESSAGES = (Lock, Locked, Count, Counted, Unlock, Use, Used)
