"""The door's part of authentication: credentials, and the hashes of passwords.

The machine judges the credentials (`comitia.machines.etcd.users`).  A member that has a password of
its own serves no anonymous client, even while etcd's authentication is disabled: the client shows a
certificate of the cluster's authority, or logs in as root with that password.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from functools import partial
from hashlib import scrypt
from hmac import compare_digest
from typing import TYPE_CHECKING, Any

from comitia.machines.etcd import errors
from comitia.machines.etcd.errors import Code, Refused, Status
from comitia.machines.etcd.users import CERTIFIED, OPERATOR, REQUIRED, ROOT, TOKEN
from comitia.machines.varints import delimited
from comitia.net.operators.guesses import Guesses, Guessing
from comitia.serve.etcd.call import Call
from comitia.wire.protobuf import Values

if TYPE_CHECKING:
    from comitia.serve.etcd.connection import Client
    from comitia.serve.etcd.services import Services, Work

SALT = 16
KNOWS = b"member:"
"""Begins a token that carries the member's password, which every member can check."""
HASHED = Status(
    Code.INVALID_ARGUMENT, "comitia: send the password itself; hashes of bcrypt are not understood"
)


def _hashed(password: bytes, salt: bytes) -> bytes:
    return salt + scrypt(password, salt=salt, n=1 << 14, r=8, p=1, dklen=32)


def _source(client: Client) -> str:
    return client.address.rpartition(":")[0].strip("[]")


class Access:
    """Serves the methods of Auth that involve a secret."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._guesses = Guesses()
        self._hashing = asyncio.Semaphore()  # one hash at a time leaves the member its processor
        self.work: dict[str, Work] = {
            "AuthEnable": self._enable,
            "Authenticate": self._authenticate,
            "UserAdd": partial(self._with_password, b"USERADD"),
            "UserChangePassword": partial(self._with_password, b"USERCHANGEPASSWORD"),
        }

    def credentials(self, client: Client, token: bytes) -> bytes:
        """Return the credentials of a call that has this token, or none."""
        if client.certified and not token:
            return CERTIFIED + client.certified
        token, guard = token.removeprefix(b"Bearer "), self._services.backend.guard
        if token.startswith(KNOWS):
            with contextlib.suppress(ValueError, Guessing):
                password = bytes.fromhex(token[len(KNOWS) :].decode()).decode()
                if self._knows(client, password):
                    return OPERATOR
            token = KNOWS  # invalid; no password may reach the log
        if client.certified and not (token and self._services.machine.users.secret):
            return CERTIFIED + client.certified
        return REQUIRED + token if guard.protected else token and TOKEN + token

    def refusal(self, call: Call) -> Status | None:
        """Return why this member's copy of the users refuses the credentials of `call`, if so."""
        try:
            self._services.machine.rights(call.credentials)
        except Refused as refused:
            return refused.status
        return None

    def _knows(self, client: Client, password: str) -> bool:
        """Return whether `password` is that of the member.  Raises Guessing."""
        guard = self._services.backend.guard
        return guard.protected and guard.admits("default", password, _source(client))

    async def _hash(self, password: bytes, salt: bytes) -> bytes:
        async with self._hashing:
            return await asyncio.to_thread(_hashed, password, salt)

    async def _enable(self, call: Call, request: Values) -> Any:
        request = {"secret": secrets.token_bytes(32)}
        return await self._services.ask(b"AUTHENABLE", call.credentials, request, True)

    async def _with_password(self, word: bytes, call: Call, request: Values) -> Any:
        await self._services.ask(b"ISROOT", call.credentials, {}, False)
        if request.get("hashedPassword"):
            raise Refused(HASHED)
        change = {"name": request.get("name", "")}
        if not request.get("options", {}).get("no_password"):
            password = request.get("password", "").encode()
            change["hashed"] = await self._hash(password, secrets.token_bytes(SALT))
        return await self._services.ask(word, call.credentials, change, True)

    async def _authenticate(self, call: Call, request: Values) -> tuple[int, bytes]:
        name, password = request.get("name", ""), request.get("password", "").encode()
        source, token = _source(call.client), None
        try:
            self._guesses.check(source, name.encode(), password)
            if name == ROOT and self._knows(call.client, password.decode()):
                token = KNOWS + password.hex().encode()
        except Guessing as error:
            raise Refused(Status(Code.RESOURCE_EXHAUSTED, f"comitia: {error}")) from None
        token = token or await self._token(name, password)
        if token is None:
            self._guesses.wrong(source, name.encode(), password)
            raise Refused(errors.AUTH_FAILED)
        return self._services.machine.store.revision, delimited(2, token)

    async def _token(self, name: str, password: bytes) -> bytes | None:
        """Return the token of a user, or None if the password is wrong."""
        services = self._services
        await services.sync()
        users = services.machine.users
        if not (users.secret or services.backend.guard.protected):
            raise Refused(errors.AUTH_NOT_ENABLED)
        if not users.secret or name not in users.users:
            return None
        # If the password changes while it is hashed, this token is already invalid.
        token, hashed = users.token(name), users.users[name].hashed
        return token if compare_digest(await self._hash(password, hashed[:SALT]), hashed) else None
