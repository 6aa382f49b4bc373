"""Byzantine members: an adversary speaks for them, or they are nodes that lie by themselves."""

from __future__ import annotations

from collections.abc import Iterable

from comitia.kernel import ByzantineFaults, Message, NodeId
from comitia.sim.rng import Rng


def draw_byzantine_nodes(
    lies: ByzantineFaults, seed: int, voters: tuple[NodeId, ...], count: int | None
) -> frozenset[NodeId]:
    """Return the lying members of the run of `seed`: `count`, or as many as the dice say."""
    rng = Rng(seed, "liars")
    drawn = rng.between(0, lies.borne(len(voters)))
    return frozenset(rng.some(list(voters), drawn if count is None else count))


class Adversary:
    """Rewrites the messages of some nodes.  These nodes run the protocol and know nothing of it.

    A subclass draws its random choices from `comitia.sim.rng.Rng`, may keep messages it has seen
    to replay them later, and sees every message that its nodes send to others, one at a time.
    """

    def __init__(self, liars: Iterable[NodeId]) -> None:
        """The adversary speaks for the members `liars`."""
        self.liars = frozenset(liars)

    def rewrite(
        self, src: NodeId, to: NodeId, message: Message
    ) -> Iterable[tuple[NodeId, Message]]:
        """Return the messages that go out in place of `message`, each with its receiver."""
        return ((to, message),)
