"""The users of a door, and their permissions.

Users are replicated (`comitia.machines.redis.acl`); each member admits clients by the state that
it has applied.  Until ACL changes it, the user default has the password in the member's
configuration, or none.

A client's permissions are looked up when it authenticates: one that may do everything gets the
table of all plain commands, which need no further check.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Container, Iterable, Mapping, Sequence
from hmac import compare_digest
from typing import NamedTuple, Protocol

from comitia.frontends.redis.blocked_clients import BlockedClient, BlockedClients
from comitia.frontends.redis.client_cache import TransactionFlag
from comitia.frontends.redis.subscriptions import PATTERN
from comitia.machines.redis import DATA
from comitia.machines.redis.acl import (
    DEFAULT,
    DEFAULT_USER,
    AclDenial,
    AclUser,
    Users,
    apply_rules,
    check_permission,
    hash_password,
    may_subscribe,
)
from comitia.machines.redis.command_spec import Command, CommandTable
from comitia.machines.reply import Failure
from comitia.system.login_throttle import LoginThrottle
from comitia.wire.zookeeper.sasl import keys_of

ACL_LOG_LENGTH = 128
"""The number of refusals kept for ACL LOG."""
NO_AUTH = Failure("NOAUTH Authentication required.")
PlainCommands = Mapping[bytes, tuple[bool, int, int]]


class AclLogEntry(NamedTuple):
    """A client that was not admitted, or not allowed a command."""

    reason: str
    context: str
    object: bytes
    user: bytes
    at_s: float
    client: str


class AclClient(Protocol):
    """A client, as far as its identity matters."""

    id: int
    user: AclUser | None
    restricted: bool
    plain: PlainCommands
    address: str

    @property
    def waiter(self) -> BlockedClient | None:
        """Return the command that waits for a key, if any."""

    @property
    def subscribed(self) -> Mapping[bytes, Iterable[bytes]]:
        """Return the client's subscriptions, by kind."""

    @property
    def transaction(self) -> TransactionFlag:
        """Return the client's transaction."""

    def finish(self) -> None:
        """Take no more commands, and close once those under way are answered."""


class AccessOwner(Protocol):
    """The interface to the port whose users these are."""

    @property
    def plain(self) -> PlainCommands:
        """Return the plain commands, which need no further check."""

    @property
    def table(self) -> CommandTable:
        """Return every command that clients may send."""

    @property
    def connections(self) -> Mapping[int, AclClient]:
        """Return all clients, by number."""

    @property
    def monitors(self) -> Container[int]:
        """Return the numbers of the clients that monitor all commands."""

    @property
    def blocked(self) -> BlockedClients:
        """Return the room where clients wait for keys to be filled."""

    def note_stranger(self, id: int, strange: bool) -> None:
        """Note whether this client still has to authenticate."""


class AccessControl:
    """The users, as one door knows them."""

    def __init__(self, server: AccessOwner) -> None:
        self._server = server
        self._default = DEFAULT_USER
        self._keys: list[
            tuple[bytes, bytes]
        ] = []  # as `AclUser.sasl`, for the configured passwords
        self.users: Users = {}
        """The users that ACL has changed."""
        self.refused: deque[AclLogEntry] = deque(maxlen=ACL_LOG_LENGTH)
        """The latest refusals, the newest first."""
        self.protected = False
        """Whether a client that gives no password may do less than everything."""
        self._throttle = LoginThrottle()

    def set_password(self, *passwords: bytes) -> None:
        """The user default needs one of these passwords, until ACL changes it."""
        self._default = apply_rules(
            DEFAULT_USER, [b"#" + hash_password(password) for password in passwords]
        )
        self._keys = [
            (hash_password(each), key) for each in passwords for key in keys_of(DEFAULT, each)
        ]
        self._note_protection()

    def sasl_keys(self, name: bytes) -> list[bytes]:
        """Return the keys for SASL of the present passwords of a user that exists."""
        user = self.all_users[name]
        known = (*user.sasl, *(self._keys if name == DEFAULT else ()))
        return [key for password, key in known if password in user.passwords]

    def _note_protection(self) -> None:
        default = self.all_users[DEFAULT]
        self.protected = not (default.on and default.nopass and default.everything)

    @property
    def all_users(self) -> dict[bytes, AclUser]:
        """Return all users by name."""
        return dict(sorted({DEFAULT: self._default, **self.users}.items()))

    def first_rules(self, name: bytes) -> list[bytes]:
        """Return the rules that must begin ACL SETUSER, since only this door knows them."""
        if name in self.users or name != DEFAULT:
            return []
        return [b"#" + each for each in self._default.passwords]

    def authenticate(self, name: bytes, password: bytes, source: str = "") -> AclUser | None:
        """Return the user of this name, if it is active and the password is right.

        Raises Guessing after too many wrong passwords from the host `source`.
        """
        self._throttle.check(source, name, password)
        user = self.all_users.get(name)
        given = hash_password(password)
        right = [compare_digest(given, each) for each in (user.passwords if user else ())]
        if user is None or not user.on or not (user.nopass or any(right)):
            self._throttle.wrong(source, name, password)
            return None
        return user

    def welcome(self, connection: AclClient) -> None:
        """Make an unauthenticated client the user default, if that needs no password."""
        default = self.all_users[DEFAULT]
        self.admit(connection, default if default.on and default.nopass else None)

    def admit(self, connection: AclClient, user: AclUser | None) -> None:
        """`connection` becomes `user` from this moment."""
        connection.user = user
        self._server.note_stranger(connection.id, user is None)
        connection.restricted = user is None or not user.everything
        connection.plain = self._plain(user)

    def refresh(self) -> None:
        """Commands or users have changed: look up all permissions anew."""
        users = self.all_users
        for connection in list(self._server.connections.values()):
            if connection.user is None:
                continue
            user = users.get(connection.user.name)
            self.admit(connection, user)
            self._unblock_if_denied(connection)
            if user is None or not self._may_still_receive(connection, user):
                connection.finish()

    def _may_still_receive(self, connection: AclClient, user: AclUser) -> bool:
        """Return whether the client may still receive its channels, and the commands of others."""
        monitor = self._server.table.get(b"MONITOR")
        shown = connection.id in self._server.monitors
        if shown and not (monitor and any(rules.runs(monitor) for rules in user.each)):
            return False
        return all(
            may_subscribe(user, names, literally=kind == PATTERN)
            for kind, names in connection.subscribed.items()
        )

    def _unblock_if_denied(self, connection: AclClient) -> None:
        """End the client's wait for keys that its user may no longer read."""
        waiter = connection.waiter
        if waiter is None or not connection.restricted:
            return
        if (denial := self.forbids(connection, waiter.command, waiter.args)) is not None:
            self._server.blocked.end(waiter, [denial])

    def set_users(self, users: Users) -> None:
        """Replace all users; the user default is added if it is unchanged."""
        self.users = users
        self._note_protection()
        self.refresh()

    def _plain(self, user: AclUser | None) -> PlainCommands:
        """Return the commands of `user` that need a check of their name and length only."""
        table = self._server.plain
        if user is None or user.keys != (b"*",) or user.channels != (b"*",):
            return {}
        if user.everything:
            return table
        find = self._server.table.get
        allowed = {name for name in table if (found := find(name)) and user.runs(found)}
        return {name: bounds for name, bounds in table.items() if name in allowed}

    def forbids(
        self, connection: AclClient, command: Command, args: Sequence[bytes]
    ) -> Failure | None:
        """Return why a restricted client may not send this command; None if it may."""
        user = connection.user
        if user is None:
            return None if "no_auth" in command.flags else NO_AUTH
        why = check_permission(user, command, args)
        if why is None:
            return None
        self.note(connection, why, user.name)
        return why.failure

    def note(self, connection: AclClient, why: AclDenial, user: bytes) -> None:
        """Record a refusal for ACL LOG."""
        context = "multi" if connection.transaction.open else "toplevel"
        address = connection.address
        self.refused.appendleft(
            AclLogEntry(why.reason, context, why.object, user, time.monotonic(), address)
        )


def plain_commands(level: int, tight: bool = False) -> dict[bytes, tuple[bool, int, int]]:
    """Return the commands that may go to the backend after a check of name and length alone.

    Each name maps to whether the command writes, and its least and most arguments.  Commands above
    the feature `level` are left out, and so are those that need memory if memory is `tight`.
    """
    return {
        name: (command.writes, abs(command.arity), command.arity if command.arity >= 0 else 1 << 30)
        for name, command in DATA.quick().items()
        if command.level <= level and command.waits is None and command.group != "pubsub"
        if not (tight and ("denyoom" in command.flags or command.group == "scripting"))
    }
