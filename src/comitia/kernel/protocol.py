"""A protocol as the tools see it: one record, which a protocol's folder exports as `PROTOCOL`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from comitia._deprecated.members import old_members
from comitia.kernel.codec import Codec
from comitia.kernel.invariant import Invariant
from comitia.kernel.model import Model
from comitia.kernel.node import Node, NodeId, Timer
from comitia.kernel.request import Request
from comitia.kernel.specification import Specification
from comitia.kernel.view import Appearance, View


def plain_view(node: Node) -> View:
    """Return the view for a protocol that declares none: only class and voters are known."""
    return View(type(node).__name__.lower(), 0, None, 0, 0, getattr(node, "voters", ()))


@dataclass(frozen=True)
class ByzantineFaults:
    """Makes lying members, for protocols that tolerate members who break every rule."""

    borne: Callable[[int], int]
    """borne(n): how many of n members may lie."""
    make: Callable[..., Node]
    """make(id, voters, liars, seed, attacks, **options): one of the `liars`, which know each other.

    Its `attacks` are drawn from the seed; if none is named, all attacks are used.
    """
    attacks: Mapping[str, str]
    """The names of the attacks, each with its description."""


@old_members("promises")
@dataclass(frozen=True)
class Protocol:
    """All that a runtime needs to know of a protocol, so that no runtime imports one."""

    name: str
    """The name of the folder, which users type as well: raft, paxos, pbft."""
    source: str
    """Author, title, year."""
    codec: Codec
    make: Callable[..., Node]
    """make(id, voters, **options): a fresh node of a cluster of `voters` (a tuple of ids).

    An id outside `voters` makes a node that waits to be added.  Options are the protocol's own and
    have defaults fit for production.
    """
    invariants: tuple[Callable[[], Invariant], ...] = ()
    """The invariants that the protocol promises to keep."""
    view: Callable[[Any], View] = plain_view
    stress: Mapping[str, tuple[Any, ...]] = field(default_factory=dict)
    """Values of options that make rare paths common; the simulator draws among them."""
    alike: tuple[str, ...] = ()
    """Options of `stress` that must always be equal on all members.

    In the others members may differ, as they do while an operator changes an option and restarts
    one member after another.
    """
    ask: Callable[[int, str, str, bytes], Request] | None = None
    """For protocols without a log: ask(token, verb, key, value) makes a client's request.

    The answer is the bytes read, or None if there are none.
    """
    verbs: tuple[str, ...] = ("read", "write")
    """The verbs that `ask` accepts."""
    models: tuple[Callable[..., Model], ...] = ()
    """Bounded models, see `comitia.kernel.model`; `comitia check` uses the first by default."""
    sizes: tuple[int, ...] = (3, 3, 5)
    """The numbers of voters that a simulator chooses from."""
    spared: frozenset[str] = frozenset()
    """Faults that the simulator must not inject, because the protocol does not tolerate them."""
    look: Appearance = field(default_factory=Appearance)
    """The appearance of the protocol's nodes in pictures."""
    lies: ByzantineFaults | None = None
    patient: frozenset[Timer] = frozenset()
    """Timers after which a node gives up on another node: see `comitia.node.timeout_extension`."""
    keys: Callable[[bytes, Mapping[NodeId, bytes]], Any] | None = None
    """For protocols whose members sign messages: keys(seed, public) returns the `keys` argument of
    `make`, built from this node's private key `seed` and all members' `public` keys.
    """
    asks: frozenset[Timer] = frozenset()
    """Those of the `patient` timers after which the node repeats a request."""
    specification: Specification | tuple[Specification, ...] = ()
    """The protocol in TLA+, with which `--refines` compares every step of the class.

    Several algorithms have one each: the first whose `constants` accept the nodes applies.
    """

    @property
    def specifications(self) -> tuple[Specification, ...]:
        """The specifications, however many there are."""
        given = self.specification
        return given if isinstance(given, tuple) else (given,)
