"""The contract: one deterministic process, and the whole vocabulary it may use.

A node owns no clock, no socket, no disk and no source of randomness.  It receives events and
answers through `Out` with effects: messages, timers, random choices, decisions.  Two laws let one
class run in the simulator, in the model checker, on the network and on a web page:

1. **Values.**  Every attribute of a node holds an immutable, hashable value; a step only rebinds
   attributes.  So cloning a node is copying its attributes, and its state can be compared, hashed,
   shown and diffed.
2. **Disk before wire.**  The attributes named in `Node.stable` survive a crash.  After each turn
   the host makes them durable, and only then releases the messages of that turn.  So a crash in the
   middle of a step looks like a crash before it, and there is no `persist()` call that a protocol
   could forget.

`comitia.kernel.node_contract` checks both, in every test run.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import ClassVar, Self, TypeVar

from comitia._deprecated.members import old_members
from comitia.kernel.message import Message
from comitia.kernel.request import Request

T = TypeVar("T")

NodeId = int
"""Members of a cluster are numbered from 1; people read them as n1, n2, n3."""

Timer = str
"""A node names its timers; it has at most one of each name."""

Slot = int
"""A position in a replicated log, from 1; protocols that decide once use slot 1."""

Micros = int
"""Microseconds on the node's own clock, which drifts and jumps as clocks do."""


class LawBroken(AssertionError, TypeError):
    """A node or a runtime broke a law of the contract; the text names the class and attribute."""

    def __init__(self, text: str, law: str = "LawOfValues") -> None:
        super().__init__(text)
        self.law = law


@old_members("foresee", "recant")
class Out:
    """The effects of one step.

    Each runtime implements this class; a node has no other way to act.
    """

    __slots__ = ()

    @property
    def now(self) -> Micros:
        """This node's clock, which stands still during a step.  Only leases may read it."""
        raise NotImplementedError

    def send(self, to: NodeId, message: Message) -> None:
        """Send `message` once every stable attribute is on disk.

        This holds for messages to the node itself, too: a node that votes for itself sends itself
        the vote, so that the vote counts only when it is durable.  Messages may be lost, repeated
        and reordered.
        """
        raise NotImplementedError

    def send_early(self, to: NodeId, message: Message) -> None:
        """Send `message` without waiting for this node's disk.

        This is safe only if the message promises nothing about what this node has stored; a comment
        at every call says why.  The default is `send`, which is always a legal implementation.
        """
        self.send(to, message)

    def broadcast(self, to: Iterable[NodeId], message: Message) -> None:
        """`send` to each of `to`, in order."""
        for node in to:
            self.send(node, message)

    def send_snapshot(self, to: NodeId, message: Message) -> None:
        """Send `message` with the newest snapshot that the host reported to this node (`Compact`).

        The receiving node gets `message` only when the whole snapshot has arrived and is durable.
        Repeating the call while the snapshot is under way resumes it; it never starts a second.
        """
        raise NotImplementedError

    def install(self, slot: Slot) -> None:
        """Take over the snapshot, up to `slot`, that came with the message now being handled."""
        raise NotImplementedError

    def keep(self, slot: Slot) -> None:
        """Take a snapshot of the machine as it is after `slot`, the last delivered, if at hand.

        Protocols whose members compare snapshots use this, so that all snapshots show the same
        moment; their hosts take no others.  By default no snapshot is taken, which is always legal.
        """

    def set_timer(self, timer: Timer, after: tuple[int, int]) -> None:
        """(Re)arm `timer` to fire at a moment of the runtime's choosing within `after`, in ms."""
        raise NotImplementedError

    def cancel_timer(self, timer: Timer) -> None:
        """Disarm `timer`, if it is armed."""
        raise NotImplementedError

    def choose(self, options: Sequence[T]) -> T:
        """Return one of `options`, each with the same chance: `out.choose((0, 1))` tosses a coin.

        The simulator draws from its seed, and the model checker explores every option.  A node that
        must stand by its choice after a crash keeps it in a stable attribute.
        """
        raise NotImplementedError

    def deliver(self, slot: Slot, value: bytes) -> None:
        """`value` is decided at `slot`: the host applies it and answers the client.

        A node delivers every slot in order, and each slot once between two restarts; after a
        restart it begins with the slot that follows its snapshot.  Slots that the protocol itself
        filled (a no-op, a change of membership) are delivered as `b""`, which clients may not
        propose.
        """
        raise NotImplementedError

    def execute_tentatively(self, slot: Slot, value: bytes, vote: bytes, needed: int) -> None:
        """`value` will be decided at `slot` next, unless the leader is replaced before.

        The host may already execute it and send the client the reply together with `vote`.  The
        client relies on the reply once `needed` members have sent the same one.  No other client
        sees any effect before `deliver`.  By default the host does nothing, which is always legal.
        """

    def roll_back(self) -> None:
        """Values foreseen but not yet delivered were not decided: the host undoes them."""

    def answer(self, request: Request, result: object) -> None:
        """`request` is done, with `result` as its type says; it is linearizable at this moment."""
        raise NotImplementedError

    def refuse(self, request: Request, reason: str) -> None:
        """`request` had no effect and never will, because of `reason`."""
        raise NotImplementedError


class Node:
    """One deterministic process.  See the module's text for the two laws it obeys."""

    stable: ClassVar[tuple[str, ...]] = ()
    """The attributes that survive a crash; each is annotated with its type in the class body."""

    apart: ClassVar[tuple[tuple[str, ...], ...]] = ()
    """Groups of stable attributes that an implementation writes one after the other, the rest last.

    Normally empty, as the second law demands.  Some implementations split a write that their paper
    treats as atomic.  A class that models one of them names the groups here, and the simulator then
    also crashes the node between these writes.
    """

    id: NodeId

    def __init__(self, id: NodeId) -> None:
        self.id = id

    def on_start(self, out: Out) -> None:
        """First start, or restart with the stable attributes restored."""

    def on_message(self, src: NodeId, message: Message, out: Out) -> None:
        """`message` arrived from `src`, which the runtime has authenticated."""

    def on_snapshot(self, src: NodeId, message: Message, digest: bytes, out: Out) -> None:
        """`message` arrived from `src`, and with it a snapshot that has this digest."""
        self.on_message(src, message, out)

    def on_timer(self, timer: Timer, out: Out) -> None:
        """`timer`, set by this node, fired."""

    def on_request(self, request: Request, out: Out) -> None:
        """A client, an operator or the host asks for something; see `comitia.kernel.request`."""
        out.refuse(request, f"{type(self).__name__} does not serve {type(request).__name__}")

    def on_turn(self, out: Out) -> None:
        """No more input is at hand: the node sends what it has batched."""

    def clone(self) -> Self:
        """Return a copy that shares every value; sound because of the first law."""
        twin = object.__new__(type(self))
        twin.__dict__.update(self.__dict__)
        return twin

    def __deepcopy__(self, memo: object) -> Self:
        """Values need no copies."""
        return self.clone()
