"""The state machine that holds a program's object on a PBFT replica.

It differs from `comitia.embedded.machine` wherever that one trusts a single member or client:

- The initial object and each new version of the class need the votes of replicas.
- A call that this replica cannot execute gets an error, and never stops the replica.
- Queries are ordered like commands.  Otherwise a client could send a query that changes the
  object, such as the lookup in a `defaultdict`, to some replicas only.

Some calls are *audited*.  A replica executes such a call twice, and undoes it if the outcomes
differ.  It also adds digests of the object to the reply, so that the client can name a method that
is consistent in each process but not between them.  The replicated state alone decides which calls
these are, so all replicas audit the same ones.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b
from itertools import chain
from typing import Any

import msgspec

from comitia.bft.messages import LEVEL, digest
from comitia.bft.objects.calls import DETERMINISM_ADVICE, REFUSED, TRY_AGAIN, UNDONE, VERSION
from comitia.bft.objects.classes import KnownClasses
from comitia.bft.objects.history import CallHistory
from comitia.bft.objects.methods import Method, methods_of
from comitia.bft.objects.recursion import stack_budget
from comitia.bft.objects.state import ReleasedStateSerializer, StateSerializer
from comitia.embedded.determinism import ExecutionContext
from comitia.embedded.errors import NotDeterministic
from comitia.embedded.fork_snapshot import CAN_FORK, run_in_fork
from comitia.embedded.lifecycle import check_class
from comitia.embedded.machine import CHUNK, MAX_BYTES, MAX_INLINE_ENTRIES, OutdatedCode
from comitia.embedded.serialization import SerializationError, TooManyEntries
from comitia.kernel import DecodeError, NodeId
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command, OnReplies
from comitia.node.application_interface import UnsavableState
from comitia.node.tls.keyring import name_of
from comitia.system import gc, seams
from comitia.system.logging import Logger

METHOD_FRAMES = 1000
AUDITED_FIRST, AUDIT_INTERVAL = 20, 4096
"""Replicas audit the first calls of each method, and later one in this many."""
MAX_AUDITED_ENTRIES = 10_000
ANY_GRAPH_LEVEL = 5
"""From this feature level on, all replicas can save long chains, any cycle, and `VALUE_TYPES`."""
REPLY_BUDGET = 16 << 20
"""After this many bytes of replies, a request's further calls are not executed."""
AUDIT_COST = 16
"""An audit uses up this many bytes of that budget for each byte of the object."""

log = Logger("comitia.object")


class Header(msgspec.Struct):
    """The replicated state besides the object, and the first chunk of a snapshot."""

    version: int = 0
    """The version of the class that is in force; 0 until the initial object is agreed."""
    time_ms: int = 0
    number: int = 0
    """Counts the calls, and seeds `comitia.random`."""
    votes: dict[NodeId, tuple[int, bytes]] = {}
    """The version that each replica runs, and the digest of its initial object."""
    calls: dict[bytes, int] = {}
    failed_audit: list[bytes] = []
    """The methods of which every call is audited."""


class OpaqueObjectMachine:
    """Holds the object as bytes, for tools that verify or restore a snapshot without the class."""

    supported_level = level = LEVEL

    def __init__(self) -> None:
        self._chunks: list[bytes] = []

    def apply(
        self,
        commands: Sequence[Command],
        time_ms: int = 0,
        origin: int = 0,
        told: OnReplies | None = None,
    ) -> list[Reply]:
        raise DecodeError("the log has calls of a replicated object: pass --object MODULE:CLASS")

    def read(
        self, commands: Sequence[Command], now_ms: int = 0, told: OnReplies | None = None
    ) -> list[Reply]:
        replies: list[Reply] = [REFUSED + b"queries must be ordered"] * len(commands)
        if told is not None:
            told(replies)
        return replies

    def due(self, now_ms: int) -> bool:
        return False

    def facts(self) -> Mapping[str, str]:
        return {}

    def forget(self, origin: int) -> None:
        """Do nothing: the object keeps nothing for a client's process."""

    def digest(self) -> bytes:
        return digest(b"".join(self._chunks))

    def snapshot(self) -> Iterator[bytes]:
        return iter(self._chunks)

    def restore(self, chunks: Iterable[bytes]) -> None:
        self._chunks = list(chunks)


class BftObjectMachine(OpaqueObjectMachine):
    """Executes the calls of clients on the object; `StateMachine` documents the methods."""

    def __init__(self, make: Callable[[], Any]) -> None:
        """Raises TypeError or NotDeterministic if `make()` cannot be replicated."""
        self.object = _construct(make)
        self.kind = type(self.object)
        check_class(self.kind)
        version = getattr(self.kind, "version", 1)
        self.own_version = version if type(version) is int else 1
        self._classes = KnownClasses(self.kind)
        self._serializer = StateSerializer(self.kind, self._classes.all)
        self._released_serializer = ReleasedStateSerializer(self.kind, self._classes.all)
        self.feature_level: Callable[[], int] = lambda: ANY_GRAPH_LEVEL
        """Returns the feature level of the cluster."""
        self.initial = self._serializer.save(self.object)
        """The object for which this replica votes in a new cluster."""
        if len(self.initial) > MAX_BYTES:
            raise TypeError(f"a new {self.kind.__name__} may have at most {MAX_BYTES:,} bytes")
        if self._serializer.save(_construct(make)) != self.initial:
            raise NotDeterministic(
                f"{self.kind.__name__}.__init__ is not deterministic: it made two different "
                "objects; set such attributes in a command, with comitia.now() or comitia.random()"
            )
        self.header = Header()
        self.history = CallHistory()
        self._methods: dict[bytes, Method] = {}
        self._reply_budget = REPLY_BUDGET

    # Versions.

    def count_vote(
        self, replica: NodeId, version: int, initial: bytes, members: Collection[NodeId]
    ) -> None:
        """Record that `replica` runs `version` of the class, whose constructor makes `initial`.

        The object begins when f + 1 replicas agree, and is upgraded when all run a later version.
        """
        header = self.header
        own_vote = header.votes[replica] = version, digest(initial)
        votes = [header.votes[id] for id in members if id in header.votes]
        if not header.version:
            if initial and votes.count(own_vote) > (len(members) - 1) // 3:
                self._use_version(version)
                self.object = self._serializer.load(initial)
                self.history.begin_loaded([msgspec.msgpack.encode(header), initial])
        elif (common := self.common_version(members)) > header.version:
            old = header.version
            self._use_version(common)
            self.history.pause()
            header.calls, header.failed_audit = {}, []
            # An exception stops the replicas, all at this place, until their code is corrected.
            if (upgrade := getattr(self.object, "upgrade", None)) is not None:
                with stack_budget(METHOD_FRAMES), ExecutionContext(header.time_ms, header.number):
                    upgrade(old)

    def common_version(self, members: Collection[NodeId]) -> int:
        """Return the latest version for which all `members` have voted, or 0."""
        return min(self.header.votes.get(id, (0, b""))[0] for id in members)

    def _use_version(self, version: int) -> None:
        if version > self.own_version:
            raise OutdatedCode(
                f"the cluster runs version {version} of {self.kind.__name__}, and this replica has "
                f"version {self.own_version}: start it with the newer code"
            )
        self.header.version = version
        self._methods = methods_of(self.kind, version, self._classes)

    # Calls.

    def begin_request(self) -> None:
        """Renew the budget for replies; one request may lead to several calls of `apply`."""
        self._reply_budget = REPLY_BUDGET

    def apply(
        self,
        commands: Sequence[Command],
        time_ms: int = 0,
        origin: int = 0,
        told: OnReplies | None = None,
    ) -> list[Reply]:
        self.header.time_ms = max(self.header.time_ms, time_ms)
        caller = name_of(origin)
        replies: list[Reply] = []
        with stack_budget(METHOD_FRAMES):
            for command in commands:
                replies.append(self._execute(command, origin, caller))
        if told is not None:
            told(replies)
        return replies

    def _execute(self, command: Command, origin: int, caller: str) -> Reply:
        header = self.header
        if len(command) != 3 or command[0] not in self._methods:
            return self._answer_without_method(command)
        if self._reply_budget <= 0:
            return TRY_AGAIN + b"earlier calls of this request, or their replies, were too long"
        self.history.add(command, header.time_ms, origin)
        word = command[0]
        header.number += 1
        count = header.calls[word] = header.calls.get(word, 0) + 1
        if count <= AUDITED_FIRST or count % AUDIT_INTERVAL == 0 or word in header.failed_audit:
            reply, digests = self._audit(command, caller)
        else:
            reply, digests = self._call(self.object, command, caller), []
        self._reply_budget -= len(reply)
        return [reply, *digests] if digests else reply

    def _answer_without_method(self, command: Command) -> Reply:
        name, version = self.kind.__name__, self.header.version
        if not version:
            text = (
                f"the replicas have not agreed on the initial object; if this lasts, their code "
                f"differs, or {name}.__init__ is not deterministic"
            )
            return TRY_AGAIN + text.encode()
        if list(command) == [VERSION]:
            return version
        # Replicas that already have the code of a later version must give the same text.
        return REFUSED + f"version {version} of {name}, which is in force, lacks it".encode()

    def _call(self, instance: Any, command: Command, caller: str) -> bytes:
        header = self.header
        with ExecutionContext(header.time_ms, header.number, caller, instance, header.version):
            return self._methods[command[0]].call(instance, command[1], command[2])

    def _audit(self, command: Command, caller: str) -> tuple[bytes, list[bytes]]:
        """Execute a call on the object and on a copy; return its reply and the two digests."""
        method, serializer = self._methods[command[0]], self._serializer
        if self.feature_level() < ANY_GRAPH_LEVEL:
            serializer = self._released_serializer
        try:
            before = serializer.save(self.object, MAX_AUDITED_ENTRIES)
            copy = serializer.load(before)
        except (TooManyEntries, SerializationError, DecodeError):  # a snapshot reports errors
            return self._call(self.object, command, caller), []
        self._reply_budget -= AUDIT_COST * len(before)
        reply = self._call(self.object, command, caller)
        second_reply = self._call(copy, command, caller)
        try:
            after, second_after = serializer.save(self.object), serializer.save(copy)
        except SerializationError as error:
            self._undo(command, before, f"after {method.name}, {error}")
            return REFUSED + b"the object could not be saved after it; see a replica's log", []
        if (reply, after) != (second_reply, second_after):
            text = f"{method.name} is not deterministic, and was undone: {DETERMINISM_ADVICE}"
            self._undo(command, before, text)
            return UNDONE + text.encode(), []
        if method.is_query and after != before:
            advice = "make it read-only, or mark it @comitia.command"
            self._undo(
                command, before, f"{method.name} is a query, and changed the object: {advice}"
            )
            return reply, []
        return reply, [digest(before), digest(after)]

    def _undo(self, command: Command, before: bytes, reason: str) -> None:
        self.object = self._serializer.load(before)
        if command[0] not in self.header.failed_audit:
            self.header.failed_audit.append(command[0])
            log.error(reason)

    def facts(self) -> Mapping[str, str]:
        return {"object": f"{self.kind.__name__}, version {self.header.version}"}

    # Snapshots.

    def digest(self) -> bytes:
        hashed = blake2b(digest_size=32)
        for chunk in self.snapshot_without_fork():
            hashed.update(chunk)
        return hashed.digest()

    def snapshot(self) -> Iterator[bytes]:
        can_fork = CAN_FORK and seams.simulator is None
        return self.history.begin(self._snapshot(MAX_INLINE_ENTRIES if can_fork else math.inf))

    def snapshot_without_fork(self) -> Iterator[bytes]:
        """Return the chunks of `snapshot` to a caller that waits for them anyway."""
        return self._snapshot(math.inf)

    def _snapshot(self, inline_entries: float) -> Iterator[bytes]:
        header = msgspec.msgpack.encode(self.header)
        if not self.header.version:
            return iter([header])
        try:
            pieces = iter([self._serializer.save_checked(self.object, inline_entries)])
        except TooManyEntries:
            pieces = run_in_fork(lambda: self._serializer.save_checked(self.object))
        except SerializationError as error:  # as with a full disk: the log grows meanwhile
            raise UnsavableState(str(error)) from error
        return chain([header], _equal_chunks(pieces))

    def restore(self, chunks: Iterable[bytes]) -> None:
        rest = iter(chunks)
        try:
            header = msgspec.msgpack.decode(next(rest, b""), type=Header)
            data = b"".join(rest)
            with gc.paused():
                instance = self._serializer.load(data if header.version else self.initial)
            self._use_version(header.version)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise DecodeError(str(error)) from error
        self.header, self.object = header, instance
        self.history.begin_loaded([msgspec.msgpack.encode(header), data])


def _construct(make: Callable[[], Any]) -> Any:
    with ExecutionContext(0, 0):
        return make()


def _equal_chunks(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Cut at the same places on all replicas, however a pipe has delivered the `pieces`."""
    pending = bytearray()
    for piece in pieces:
        if not piece:
            yield b""  # not ready yet
        pending += piece
        while len(pending) >= CHUNK:
            yield bytes(pending[:CHUNK])
            del pending[:CHUNK]
    if pending:
        yield bytes(pending)
