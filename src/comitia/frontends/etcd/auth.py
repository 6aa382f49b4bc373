"""The door's part of authentication: credentials, and the hashes of passwords.

The machine judges the credentials (`comitia.machines.etcd.users`).  A member that has a password of
its own serves no anonymous client, even while etcd's authentication is disabled: the client shows a
certificate of the cluster's authority, logs in as root with that password, or logs in as a user of
the cluster that may use this service.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from functools import partial
from hashlib import scrypt
from hmac import compare_digest
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from comitia.frontends.etcd.call import RpcCall
from comitia.machines.etcd import errors
from comitia.machines.etcd.errors import EtcdError, GrpcCode, GrpcStatus
from comitia.machines.etcd.mvcc_store import EVERYTHING
from comitia.machines.etcd.users import CERTIFIED, GUEST, OPERATOR, REQUIRED, ROOT, TOKEN
from comitia.machines.varints import delimited
from comitia.service.auth import AccessLevel
from comitia.system.login_throttle import LoginThrottle, TooManyAttempts
from comitia.wire.etcd.protobuf import Values

if TYPE_CHECKING:
    from comitia.frontends.etcd.connection import EtcdConnection
    from comitia.frontends.etcd.dispatch import AsyncHandler, Dispatcher

SALT_BYTES = 16
PASSWORD_TOKEN = b"member:"
"""Begins a token that carries a password of the cluster, which every member can check, and then
the name of its user.  On a connection that has used it, the token outlives that password.
"""
SERVICE = "etcd"
MAX_LOGINS = 64
"""The most such tokens on one connection."""
HASH_NOT_SUPPORTED = GrpcStatus(
    GrpcCode.INVALID_ARGUMENT,
    "comitia: send the password itself; hashes of bcrypt are not understood",
)


def _hashed(password: bytes, salt: bytes) -> bytes:
    return salt + scrypt(password, salt=salt, n=1 << 14, r=8, p=1, dklen=32)


def _source(client: EtcdConnection) -> str:
    return client.address.rpartition(":")[0].strip("[]")


class AuthService:
    """Serves the methods of Auth that involve a secret."""

    def __init__(self, services: Dispatcher) -> None:
        self._services = services
        self._guesses = LoginThrottle()
        self._logins: WeakKeyDictionary[EtcdConnection, dict[bytes, str]] = WeakKeyDictionary()
        self._rights: dict[str, AccessLevel] = {}  # of the users in `_logins`
        services.backend.guard.follow_users(self._review)
        self._hashing = asyncio.Semaphore()  # one hash at a time leaves the member its processor
        self.work: dict[str, AsyncHandler] = {
            "AuthEnable": self._enable,
            "Authenticate": self._authenticate,
            "RoleGrantPermission": self._grant,
            "UserAdd": partial(self._with_password, b"USERADD"),
            "UserChangePassword": partial(self._with_password, b"USERCHANGEPASSWORD"),
        }

    def credentials(self, client: EtcdConnection, token: bytes) -> bytes:
        """Return the credentials of a call that has this token, or none."""
        if client.certified and not token:
            return CERTIFIED + client.certified
        token, guard = token.removeprefix(b"Bearer "), self._services.backend.guard
        if token.startswith(PASSWORD_TOKEN):
            with contextlib.suppress(ValueError, TooManyAttempts):
                if (user := self._user(client, token)) is not None:
                    operates = self._rights[user] is AccessLevel.OPERATOR
                    return OPERATOR if operates else GUEST + user.encode()
            token = PASSWORD_TOKEN  # invalid; no password may reach the log
        if client.certified and not (token and self._services.machine.users.secret):
            return CERTIFIED + client.certified
        return REQUIRED + token if guard.protected else token and TOKEN + token

    def refusal(self, call: RpcCall) -> GrpcStatus | None:
        """Return why this member's copy of the users refuses the credentials of `call`, if so."""
        try:
            self._services.machine.rights(call.credentials)
        except EtcdError as refused:
            return refused.status
        return None

    def _user(self, client: EtcdConnection, token: bytes, anew: bool = False) -> str | None:
        """Return the user of the cluster that a token proves, if any; unless it is checked `anew`,
        an earlier proof on this connection counts.  Raises Guessing and ValueError.
        """
        if not anew and (known := self._logins.get(client, {}).get(token)) is not None:
            return known
        parts = token[len(PASSWORD_TOKEN) :].decode().partition(".")[::2]
        password, user = (bytes.fromhex(each).decode() for each in parts)
        user, backend = user or "default", self._services.backend
        right = backend.guard.right(SERVICE, user) if backend.guard.protected else AccessLevel.NONE
        least = AccessLevel.SERVICE if backend.usable >= 3 else AccessLevel.OPERATOR
        if right < least or not backend.guard.verifies(user, password, _source(client)):
            return None
        self._rights[user] = right
        logins = self._logins.setdefault(client, {})
        if len(logins) >= MAX_LOGINS and token not in logins:
            return None
        logins[token] = user
        return user

    def _review(self) -> None:
        """Disconnect the clients whose users have other rights now, and so end their watches."""
        guard = self._services.backend.guard
        changed = {user for user, was in self._rights.items() if guard.right(SERVICE, user) != was}
        for client, logins in [*self._logins.items()]:
            if not changed.isdisjoint(logins.values()):
                del self._logins[client]
                client.close()
        for user in changed:
            del self._rights[user]

    async def _hash(self, password: bytes, salt: bytes) -> bytes:
        async with self._hashing:
            return await asyncio.to_thread(_hashed, password, salt)

    async def _enable(self, call: RpcCall, request: Values) -> Any:
        request = {"secret": secrets.token_bytes(32)}
        return await self._services.ask(b"AUTHENABLE", call.credentials, request, True)

    async def _grant(self, call: RpcCall, request: Values) -> Any:
        """Refuse an empty range here: the machine accepts one, because old logs may have it."""
        if (permission := request.get("perm")) is not None:
            key, end = permission.get("key", b""), permission.get("range_end", b"")
            if not key or (end not in (b"", EVERYTHING) and end <= key):
                await self._services.ask(b"ISROOT", call.credentials, {}, False)
                raise EtcdError(errors.INVALID_MANAGEMENT)
        return await self._services.ask(b"ROLEGRANTPERMISSION", call.credentials, request, True)

    async def _with_password(self, word: bytes, call: RpcCall, request: Values) -> Any:
        await self._services.ask(b"ISROOT", call.credentials, {}, False)
        if request.get("hashedPassword"):
            raise EtcdError(HASH_NOT_SUPPORTED)
        change = {"name": request.get("name", "")}
        if not request.get("options", {}).get("no_password"):
            password = request.get("password", "").encode()
            change["hashed"] = await self._hash(password, secrets.token_bytes(SALT_BYTES))
        if self._services.backend.usable >= 3:
            change["respects_no_password"] = True
        return await self._services.ask(word, call.credentials, change, True)

    async def _authenticate(self, call: RpcCall, request: Values) -> tuple[int, bytes]:
        name, password = request.get("name", ""), request.get("password", "").encode()
        source, token = _source(call.client), None
        try:
            self._guesses.check(source, name.encode(), password)
            shown = password.hex() if name == ROOT else f"{password.hex()}.{name.encode().hex()}"
            if (
                name
                and self._user(call.client, PASSWORD_TOKEN + shown.encode(), anew=True) is not None
            ):
                token = PASSWORD_TOKEN + shown.encode()
        except TooManyAttempts as error:
            raise EtcdError(GrpcStatus(GrpcCode.RESOURCE_EXHAUSTED, f"comitia: {error}")) from None
        token = token or await self._token(name, password)
        if token is None:
            self._guesses.wrong(source, name.encode(), password)
            raise EtcdError(errors.AUTH_FAILED)
        return self._services.machine.store.revision, delimited(2, token)

    async def _token(self, name: str, password: bytes) -> bytes | None:
        """Return the token of a user, or None if the password is wrong."""
        services = self._services
        await services.sync()
        users = services.machine.users
        if not (users.secret or services.backend.guard.protected):
            raise EtcdError(errors.AUTH_NOT_ENABLED)
        if not users.secret or name not in users.users:
            return None
        if not users.users[name].hashed:
            raise EtcdError(errors.NO_PASSWORD_USER)
        # If the password changes while it is hashed, this token is already invalid.
        token, hashed = users.token(name), users.users[name].hashed
        return (
            token
            if compare_digest(await self._hash(password, hashed[:SALT_BYTES]), hashed)
            else None
        )
