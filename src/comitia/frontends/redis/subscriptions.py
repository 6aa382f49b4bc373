"""The subscribers of this member, and the messages on their way to them.

Messages are published through the log (`machines/redis/commands/publish.py`), so all members see
them in one order, and each sends them to its own subscribers after the batch.  A connected client
gets every message that follows the reply to SUBSCRIBE, once.  If some may be missing, because the
state came as a snapshot, or because this node is no longer a member or is cut off from the others,
the subscribers are disconnected: a gap is never silent.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import Protocol

import msgspec

from comitia.frontends.redis.event_dispatch import DatabaseEvents
from comitia.frontends.redis.member_addresses import ReplicationView
from comitia.machines.redis.glob import matcher
from comitia.machines.redis.key_listeners import Publication
from comitia.machines.reply import Push, Reply
from comitia.service.backend import Backend
from comitia.service.outcome import FailedOutcomes, Reason
from comitia.system.addresses import Address
from comitia.wire.redis.encoder import ENCODERS

WRITES_PER_TURN = 200
"""The subscribers that are written to at a time, so that others get their turn, too."""
CHECK_S = 5.0
"""How often this member checks that the cluster still answers it."""
LEADER_POLL_S = 0.1
"""How often this member checks which member leads."""
SWITCH_MASTER = b"+switch-master"
"""The channel on which sentinels announce a new leader."""
PROBE_READ = [b"EXISTS", b""]
"""A command that only reads; a sufficiently recent state answers it."""

NAME_OVERHEAD = 64
"""The approximate bytes that a name takes here, besides its own."""

CHANNEL, PATTERN, SHARD = b"", b"p", b"s"
"""Kinds of subscriptions, named like the beginnings of their commands and messages."""


class Subscriber(Protocol):
    """A client that has a subscription, or may have one."""

    subscribed: dict[bytes, dict[bytes, None]]
    """Its subscriptions, by kind."""
    subscription_bytes: int
    """The approximate bytes of their names."""
    version: int
    """The version of its protocol."""

    def push(self, messages: bytes) -> None:
        """Write the messages."""

    def close(self) -> None:
        """Disconnect."""


Subscribers = dict[Subscriber, None]


class SubscriptionOwner(Protocol):
    """The interface to the port whose clients subscribe."""

    port: int

    @property
    def backend(self) -> Backend:
        """Return the backend that executes commands."""

    @property
    def db_events(self) -> DatabaseEvents | None:
        """Return the source of messages, if there is one."""

    def nodes(self, here: Address) -> ReplicationView:
        """Return the members, for a client that has reached this one at `here`."""


class SubscriberQuery(msgspec.Struct, array_like=True):
    """Another member's question about subscribers to `names`, or to all that fit `pattern`."""

    kind: bytes
    names: list[bytes] = []
    pattern: bytes | None = None


_decode = msgspec.msgpack.Decoder(SubscriberQuery).decode
_decode_counts = msgspec.msgpack.Decoder(dict[bytes, int]).decode


class Subscriptions:
    """The subscriptions, by kind and name."""

    def __init__(self, server: SubscriptionOwner) -> None:
        self._server, self._backend = server, server.backend
        self.db_events = server.db_events
        """The source of messages; None if there is none."""
        self._all: dict[bytes, dict[bytes, Subscribers]] = {CHANNEL: {}, PATTERN: {}, SHARD: {}}
        self._due: dict[Subscriber, list[bytes]] = {}  # messages not yet written
        self._timers: list[asyncio.TimerHandle] = []  # while any client subscribes
        self._failed = 0  # failed checks in a row
        self._master: Address | None = None  # the previous leader
        if self.db_events is not None:
            self.db_events.peer_queries.answer = self._answer

    def __bool__(self) -> bool:
        return any(self._all.values())

    def add(self, connection: Subscriber, kind: bytes, name: bytes) -> None:
        """`connection` gets all messages published from this moment."""
        self._all[kind].setdefault(name, {})[connection] = None
        known = connection.subscribed.setdefault(kind, {})
        if name not in known:
            known[name] = None
            connection.subscription_bytes += len(name) + NAME_OVERHEAD
        if not self._timers:
            self._begin()

    def _begin(self) -> None:
        self._failed, self._master = 0, self._nodes().master
        if self.db_events is not None:
            self.db_events.subscribe(self._deliver)
        loop = asyncio.get_running_loop()
        self._timers = [
            loop.call_later(CHECK_S, self._check),
            loop.call_later(LEADER_POLL_S, self._check_leader),
        ]

    def _end(self) -> None:
        if self.db_events is not None:
            self.db_events.subscribe(None)
        for timer in self._timers:
            timer.cancel()
        self._timers = []

    def remove(self, connection: Subscriber, kind: bytes, name: bytes) -> None:
        """The client gets no later messages; send it at once those that are still due."""
        self._write(connection)
        if connection.subscribed.get(kind, {}).pop(name, False) is None:
            connection.subscription_bytes -= len(name) + NAME_OVERHEAD
            subscribers = self._all[kind][name]
            del subscribers[connection]
            if not subscribers:
                del self._all[kind][name]
            if not self:
                self._end()
        if not any(connection.subscribed.values()):
            connection.subscribed = {}

    def leave(self, connection: Subscriber) -> None:
        """End all subscriptions of the client."""
        for kind, names in list(connection.subscribed.items()):
            for name in list(names):
                self.remove(connection, kind, name)
        self._due.pop(connection, None)

    # -- messages --

    def _deliver(self, published: Sequence[Publication] | None) -> None:
        """A batch is over; None: the messages that it published are unknown."""
        if published is None:
            self.close()
            return
        for channel, message, sharded in published:
            kind = SHARD if sharded else CHANNEL
            if found := self._all[kind].get(channel):
                self._send(found, [kind + b"message", channel, message])
            if not sharded:
                for pattern, subscribers in self._all[PATTERN].items():
                    if matcher(pattern)(channel):
                        self._send(subscribers, [b"pmessage", pattern, channel, message])

    def _send(self, to: Iterable[Subscriber], message: Sequence[Reply]) -> None:
        if not self._due:
            asyncio.get_running_loop().call_soon(self._flush)
        encoded = {version: encode(Push(message)) for version, encode in ENCODERS.items()}
        for connection in to:
            self._due.setdefault(connection, []).append(encoded[connection.version])

    def _flush(self) -> None:
        for connection in list(self._due)[:WRITES_PER_TURN]:
            self._write(connection)
        if self._due:
            asyncio.get_running_loop().call_soon(self._flush)

    def _write(self, connection: Subscriber) -> None:
        if (messages := self._due.pop(connection, None)) is not None:
            connection.push(b"".join(messages))

    def facts(self) -> dict[str, object]:
        """Return the facts for INFO."""
        names = (
            ("pubsub_channels", CHANNEL),
            ("pubsub_patterns", PATTERN),
            ("pubsubshard_channels", SHARD),
        )
        return {name: len(self._all[kind]) for name, kind in names}

    def count_receivers(self, args: Sequence[bytes]) -> int:
        """Return how many clients of this member receive the message of a PUBLISH."""
        channel = args[1]
        if args[0].upper() == b"SPUBLISH":
            return len(self._all[SHARD].get(channel, ()))
        fitting = [who for name, who in self._all[PATTERN].items() if matcher(name)(channel)]
        return len(self._all[CHANNEL].get(channel, ())) + sum(map(len, fitting))

    # -- gaps --

    def close(self) -> None:
        """Disconnect all subscribers, once they have all messages that are due."""
        found = [who for kind in self._all.values() for who in kind.values()]
        for connection in dict.fromkeys(chain.from_iterable(found)):
            self._write(connection)
            connection.close()

    def _check(self) -> None:
        self._timers[0] = asyncio.get_running_loop().call_later(CHECK_S, self._check)
        self._backend.read([PROBE_READ], 0, self._checked)

    def _checked(self, replies: Sequence[Reply] | FailedOutcomes) -> None:
        if type(replies) is not FailedOutcomes:
            self._failed = 0
            return
        self._failed += 1
        if self._failed > 1 or replies.behind.reason is Reason.NOT_A_MEMBER:
            self.close()

    # -- the leader --

    def _nodes(self) -> ReplicationView:
        return self._server.nodes(Address("127.0.0.1", self._server.port))

    def _check_leader(self) -> None:
        """Notify subscribers when another member leads."""
        self._timers[1] = asyncio.get_running_loop().call_later(LEADER_POLL_S, self._check_leader)
        nodes = self._nodes()
        before, now = self._master, nodes.master
        if now is None or now == before:
            return
        self._master = now
        if before is not None:
            for name in nodes.names:
                text = f"{name} {before.host} {before.port} {now.host} {now.port}"
                self._deliver([Publication(SWITCH_MASTER, text.encode())])

    # -- counts, also of other members --

    def _counts(self, question: SubscriberQuery) -> dict[bytes, int]:
        names = self._all[question.kind]
        if question.pattern is None:
            return {name: len(names.get(name, ())) for name in question.names}
        fits = matcher(question.pattern)
        return {name: len(who) for name, who in names.items() if fits(name)}

    def _answer(self, question: bytes) -> bytes:
        return msgspec.msgpack.encode(self._counts(_decode(question)))

    def count(self, question: SubscriberQuery) -> Counter[bytes]:
        """Return how many clients subscribe on this member."""
        return Counter(self._counts(question))

    def count_all(self, question: SubscriberQuery, done: Callable[[Counter[bytes]], None]) -> None:
        """Call `done` with the number of subscribers on all members together."""

        def on_answers(answers: list[bytes]) -> None:
            total = self.count(question)
            for answer in filter(None, answers):
                total.update(_decode_counts(answer))
            done(total)

        if self.db_events is None:
            asyncio.get_running_loop().call_soon(on_answers, [])
        else:
            self.db_events.peer_queries.ask(msgspec.msgpack.encode(question), on_answers)
