"""Shrinks the recorded inputs of a failing run (its *tape*) by delta debugging.

Zeller, Hildebrandt: Simplifying and Isolating Failure-Inducing Input, IEEE TSE 28(2), 2002.

First whole nodes, clients, links and kinds of input are removed, then ever smaller pieces of the
tape, down to single inputs.  Then events are simplified (a write is durable at once, a turn ends at
once), then pairs of inputs that depend on each other are removed, and finally the pauses between
inputs.  A shorter tape is kept if it violates the same invariant.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from comitia.sim.replay.replayer import Replay
from comitia.sim.replay.tape import Input

ATTEMPTS = 10_000
"""The most replays per shrink; unlike a time limit, this gives the same result on every machine."""

PAIRS = 60
"""On tapes up to this length all pairs of inputs are tried; on longer ones, only timers."""

GAPS_US = (1_000, 10_000, 100_000, 1_000_000)
"""The limits on the pause between two inputs that shrinking tries, the shortest first."""

Tape = list[Input]


def is_first_start(input: Input, index: int, tape: Tape) -> bool:
    """Return whether `input`, at `index` in the recording `tape`, starts a node for the first time.
    Such inputs do not count towards the length of a counterexample.
    """
    return input.name == "start" and not any(
        before.name == "start" and before.host == input.host for before in tape[:index]
    )


class Shrinker:
    """Shrinks a list of recorded inputs while it still violates one given invariant."""

    def __init__(self, fresh: Callable[[], Replay], promise: str, attempts: int = ATTEMPTS) -> None:
        """`fresh` returns a new `Replay` for each attempt at a shorter run.  `promise` is the name
        of the invariant that the run must still violate, and `attempts` limits the number of
        replays.
        """
        self.fresh, self.promise, self.attempts = fresh, promise, attempts

    def fails(self, tape: Tape) -> Tape | None:
        """Replay the recorded inputs `tape`.  If the replay violates the invariant under
        investigation, return the inputs that took effect; otherwise return None.
        """
        self.attempts -= 1
        replay = self.fresh()
        violation = replay.play(tape)
        return replay.applied if violation and violation.promise == self.promise else None

    def shrink(self, tape: Tape) -> Tape:
        """Shrink `tape`, a list of recorded inputs that violates the invariant, and return the
        shortest list found that still violates it.
        """
        best = self.fails(tape)
        assert best is not None, f"the tape does not break {self.promise}"
        self.take(best, self.groups)
        before = 0
        while before != len(best):
            before = len(best)
            self.take(best, self.pieces)
            self.take(best, self.simpler)
            self.take(best, self.pairs)
        return self.compress_time(best)

    def take(self, best: Tape, cuts: Callable[[Tape], Iterator[Tape]]) -> None:
        """Replay each candidate list of inputs that `cuts(best)` yields, and overwrite `best`
        whenever a shorter one still violates the invariant."""
        for candidate in cuts(best):
            if self.attempts <= 0:
                break
            shorter = self.fails(candidate)
            if shorter is not None and len(shorter) < len(best):
                best[:] = shorter

    @staticmethod
    def groups(best: Tape) -> Iterator[Tape]:
        """Yield copies of `best`, the shortest failing list of inputs so far.  Each copy omits one
        group of inputs: all those of one kind, of one client, of one node or of one link.
        """
        yield [input for input in best if input.name != "note"]
        for name in sorted({input.name for input in best} - {"start"}):
            yield [input for input in best if input.name != name]
        for client in sorted({i.arguments[0].client for i in best if i.name == "invoke"}):
            yield [
                input
                for input in best
                if input.name not in ("invoke", "attempt", "end")
                or input.arguments[0].client != client
            ]
        for node in sorted({input.host for input in best}):
            yield [input for input in best if input.host != node]
        for link in sorted({(i.arguments[0], i.host) for i in best if i.name == "receive"}):
            yield [
                input
                for input in best
                if input.name != "receive" or (input.arguments[0], input.host) != link
            ]

    @staticmethod
    def pieces(best: Tape) -> Iterator[Tape]:
        """Yield copies of `best`, the shortest failing list of inputs so far.  Each copy omits one
        contiguous range: first a half of the list, then ever smaller ranges down to a single input.
        """
        size = len(best) // 2
        while size:
            end = len(best)
            while end > 0:
                yield best[: max(0, end - size)] + best[end:]
                end = min(end - size, len(best))
            size = min(size // 2, len(best) // 2)

    @staticmethod
    def simpler(best: Tape) -> Iterator[Tape]:
        """Yield simplified copies of `best`, the shortest failing list of inputs so far.

        In these copies, nodes write and sync their state immediately after a step.  So the copies
        can omit inputs that only complete a delayed sync or end a batch of steps.
        """
        late = ("sync", "turn_over")
        yield [i._replace(instant=True, held=False) for i in best if i.name not in late]
        for index in reversed(range(len(best))):
            if index < len(best) and best[index].name in late:
                host = best[index].host
                yield [
                    i._replace(instant=True, held=False) if i.host == host else i
                    for i in best[:index]
                ] + best[index + 1 :]

    @staticmethod
    def pairs(best: Tape) -> Iterator[Tape]:
        """Yield copies of `best`, the shortest failing list of inputs so far.  Each copy omits two
        inputs that may depend on each other.

        Examples are a crash and its restart, a request and its reply, or the timeouts by which two
        nodes reach the same term.
        """
        few = len(best) <= PAIRS
        for later in reversed(range(len(best))):
            for earlier in reversed(range(later)):
                if later < len(best) and (few or best[later].name == best[earlier].name == "fire"):
                    yield best[:earlier] + best[earlier + 1 : later] + best[later + 1 :]

    def compress_time(self, best: Tape) -> Tape:
        """Shorten the pauses between the recorded inputs `best` as far as the run still fails, and
        return the resulting inputs.
        """
        for gap in GAPS_US:
            compressed = self.fails(without_waiting(best, gap))
            if compressed is not None and len(compressed) == len(best):
                return compressed
        return best


def without_waiting(tape: Tape, gap_us: int) -> Tape:
    """Return the recorded inputs `tape` with every pause between two inputs shortened to at most
    `gap_us` microseconds.  The hosts' clock readings are shifted to match.
    """
    compressed: Tape = []
    saved, last = 0, tape[0].time if tape else 0
    for input in tape:
        saved += max(0, input.time - last - gap_us)
        last = input.time
        compressed.append(input._replace(time=input.time - saved, clock=input.clock - saved))
    return compressed
