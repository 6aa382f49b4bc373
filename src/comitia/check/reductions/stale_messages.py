"""Messages that no node will ever heed, taken out of the state.

A late message that its receiver ignores in its present state and in every later one changes
nothing, yet every copy of it doubles the states.  Which messages are stale is not known before the
search is over.  So the search assumes it: a message that is ignored at arrival is dropped.  Every
drop is checked against all later local states that the search finds: if one of them would heed the
message, the assumption was wrong, the search remembers which states follow which, and starts again.

Sound: in a pass without a wrong assumption, each state represents itself with any of the dropped
messages added, whose delivery is no transition in any reached state; so both have the same runs,
except for these non-transitions.  A wrong pass only loses behaviours, as if the message were late
for ever, so a violation that it finds is real, though its run may not be the shortest.

With symmetry, a run may continue in another node's place, so every assumption about one node, and
every successor found for it, applies to all nodes that could stand in its place.

Messages are dropped only where order does not matter: on a FIFO link an ignored message must still
be taken away.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from comitia.check.nodes.inbox import Box

Numbers = tuple[int, ...]
Mirror = Callable[[int, Numbers, Numbers], Iterable[tuple[int, Numbers, Numbers]]]
Local = tuple[int, int]
"""(index of the node, number of its local state)."""


class StaleMessageFilter:
    """Knows the messages that nodes will never heed again."""

    def __init__(self, has_effect: Callable[[int, int, int], bool]) -> None:
        """`heeds(index, local, envelope)` returns whether the delivery would be a transition."""
        self._has_effect = has_effect
        self.mirror: Mirror | None = None
        """With symmetry: the equivalents of these local states and envelopes at other nodes."""
        self._after: dict[Local, set[Local]] = {}
        self._before: dict[Local, set[Local]] = {}
        # The envelopes that are heeded in a local state or in a known later one.
        self._live: dict[Local, set[int]] = {}
        # The envelopes dropped in this pass, in a local state or in an earlier one.
        self._dropped: dict[Local, set[int]] = {}
        self.wrong = 0
        """Assumptions of this pass that did not hold."""

    def trim(self, index: int, local: int, box: Box) -> Box:
        """Return `box` without the messages that are stale for node `index` in `local`."""
        live = self._live.setdefault((index, local), set())
        for envelope in box:
            if envelope in live or envelope in self._dropped.get((index, local), ()):
                continue
            judge = self._revive if self._has_effect(index, local, envelope) else self._drop
            judge((index, local), envelope)
            if self.mirror is not None:
                for other, (image,), (twin,) in self.mirror(index, (local,), (envelope,)):
                    judge((other, image), twin)
        return box if live.issuperset(box) else tuple(e for e in box if e in live)

    def leads(self, index: int, local: int, after: int) -> None:
        """Take note that `after` can follow `local`."""
        if local == after or (index, after) in self._after.setdefault((index, local), set()):
            return
        self._link((index, local), (index, after))
        if self.mirror is not None:
            for other, (first, second), _ in self.mirror(index, (local, after), ()):
                self._link((other, first), (other, second))

    def _link(self, local: Local, after: Local) -> None:
        self._after.setdefault(local, set()).add(after)
        self._before.setdefault(after, set()).add(local)
        for envelope in sorted(self._live.get(after, ())):
            self._revive(local, envelope)
        for envelope in sorted(self._dropped.get(local, ())):
            self._drop(after, envelope)

    def _revive(self, local: Local, envelope: int) -> None:
        waiting = [local]
        while waiting:
            local = waiting.pop()
            live = self._live.setdefault(local, set())
            if envelope not in live:
                live.add(envelope)
                self.wrong += envelope in self._dropped.get(local, ())
                waiting += self._before.get(local, ())

    def _drop(self, local: Local, envelope: int) -> None:
        waiting = [local]
        while waiting:
            local = waiting.pop()
            dropped = self._dropped.setdefault(local, set())
            if envelope not in dropped:
                dropped.add(envelope)
                if envelope in self._live.get(local, ()) or self._has_effect(*local, envelope):
                    self.wrong += 1
                    self._revive(local, envelope)
                waiting += self._after.get(local, ())

    def next_pass(self) -> bool:
        """Forget the drops, keep the knowledge; return whether any drop was wrong."""
        wrong, self.wrong = self.wrong, 0
        self._dropped.clear()
        return wrong > 0
