"""The state of one Redis client that commands read and change, like `client` in redis-server."""

from __future__ import annotations

from typing import TYPE_CHECKING

from comitia.frontends.redis.blocked_clients import BlockedClient
from comitia.frontends.redis.client_cache import TrackingOptions
from comitia.frontends.redis.member_addresses import ReplicationView
from comitia.frontends.redis.permissions import PlainCommands
from comitia.frontends.redis.transaction_state import Transaction
from comitia.machines.redis.acl import AclUser
from comitia.service.backend import Backend, RefusingBackend
from comitia.service.connection import ClientConnection
from comitia.system.addresses import Address

if TYPE_CHECKING:
    from comitia.frontends.redis.shared_state import ServerState


class ClientState(ClientConnection):
    """The state of one Redis client, such as its user, database and open transaction.

    The subclass `RedisConnection` adds network input and output.
    """

    __slots__ = (
        "_refusing",
        "database",
        "last_command",
        "lib_name",
        "lib_version",
        "name",
        "plain",
        "restricted",
        "server",
        "silent",
        "silent_once",
        "subscribed",
        "subscription_bytes",
        "tracking",
        "transaction",
        "user",
        "version",
        "waiter",
    )  # fmt: skip

    def __init__(self, server: ServerState) -> None:
        super().__init__(server)
        self.server = server
        self.name = b""
        self.lib_name = self.lib_version = b""
        """The client's library, as CLIENT SETINFO has named it."""
        self.version = 2
        """The version of RESP."""
        self.database = 0
        self.user: AclUser | None = None
        """The authenticated user; None as long as the client has yet to authenticate."""
        self.restricted = False
        """Whether the user lacks any permission."""
        self.plain: PlainCommands = {}
        """The commands that this user may send on the fast path: see `permissions.py`."""
        self.silent = self.silent_once = False
        """Set by CLIENT REPLY OFF; `silent_once` is set by CLIENT REPLY SKIP."""
        self.transaction = Transaction()
        self.last_command = b""
        """The name of the client's last command."""
        self.waiter: BlockedClient | None = None
        """The client's blocked command, such as BLPOP: see `blocked_clients.py`."""
        self.subscribed: dict[bytes, dict[bytes, None]] = {}
        """The client's subscriptions, by kind: see `subscriptions.py`."""
        self.subscription_bytes = 0
        """The approximate memory that the names in `subscribed` take."""
        self.tracking: TrackingOptions | None = None
        """The options of CLIENT TRACKING, or None if it is off: see `client_cache.py`."""
        # Replaces the backend while a pipeline is aborted: see `pipeline_abort.py`.
        self._refusing: RefusingBackend | None = None

    @property
    def backend(self) -> Backend:
        """Return the backend that executes or refuses the client's commands."""
        return self._refusing or self.server.backend

    @property
    def nodes(self) -> ReplicationView:
        """Return the members and their Redis addresses, as this client should see them."""
        return self.server.nodes(Address.parse(self.local_address or "127.0.0.1:0"))

    def released(self) -> None:
        """Resume the command that CLIENT PAUSE or a drain has delayed."""
        self.busy = False
        self.proceed()
