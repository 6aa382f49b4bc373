"""Counts the commands of clients and their durations, measured by batch, not by command.

A batch is executed in pieces of a few commands (`Machine`), and each piece is timed: so the
measurement costs almost nothing per command.  The time of a slow piece is divided equally among
those of its commands that can take long.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Sequence
from operator import itemgetter
from time import monotonic, perf_counter, time
from types import NoneType
from typing import TYPE_CHECKING, Final, NamedTuple

from comitia.extension import USED, Packed, native
from comitia.machines.reply import Failure, Reply
from comitia.machines.state_machine import Command, OnReplies

if TYPE_CHECKING:
    from comitia.service.batching.pending import PendingBatch

SLOW_US: Final = 10_000
SLOW_LOG_LENGTH: Final = 128
"""The number of slow commands that are kept, as in redis-server."""
SPIKES: Final = 160
NEVER: Final = 1 << 62
EVERY_S: Final = 0.1
"""The time between two samples of the rate."""
ARGUMENTS, BYTES = 32, 128
"""The number and size of a slow command's arguments that are kept."""

_name, _word = itemgetter(0), itemgetter(1)


class CommandNaming:
    """Tells measures how to read commands; a front door may have its own."""

    prefixes: frozenset[bytes] = frozenset()
    """First words that are not names of commands."""
    machines: frozenset[bytes] = frozenset()
    """Those of them that name a further machine: see `MultiplexedNaming`."""
    bundle = b""
    """The name of a command that carries others."""
    hidden: frozenset[str] = frozenset()
    """Names of internal commands between members, which are never shown."""
    short: frozenset[str] = frozenset()
    """Names of commands that never take long: others in a slow piece of a batch get its time."""

    def bare(self, command: Command) -> Command:
        """Return `command` from its name on."""
        return command

    def carried(self, command: Command) -> Sequence[Command]:
        """Return the commands inside `command`, a `bundle`, from their names on."""
        return ()

    def name(self, command: Command) -> str:
        """Return the name of `command` in capitals."""
        return self.bare(command)[0].decode("latin-1").upper()


class MultiplexedNaming(CommandNaming):
    """With several machines, a command of a further one is counted as MACHINE.COMMAND."""

    def __init__(self, first: CommandNaming, further: Collection[bytes]) -> None:
        """`first` reads the commands that begin with none of the `further` machines' names."""
        self._first, self.machines = first, frozenset(further)
        self.prefixes = first.prefixes | self.machines
        self.bundle, self.hidden, self.short = first.bundle, first.hidden, first.short

    def bare(self, command: Command) -> Command:
        if command[0] in self.machines:
            return [b".".join(command[:2]), *command[2:]]
        return self._first.bare(command)

    def carried(self, command: Command) -> Sequence[Command]:
        return self._first.carried(command)


class CommandCounters:
    """The figures of one command."""

    __slots__ = ("buckets", "calls", "failed", "seconds")

    def __init__(self) -> None:
        self.calls = self.failed = 0
        self.seconds = 0.0
        self.buckets: Counter[int] = Counter()
        """Numbers of calls, by the next power of two above their microseconds."""

    def add(self, calls: int, each_s: float) -> None:
        """Count `calls` that took `each_s` on average."""
        self.calls += calls
        self.seconds += calls * each_s
        self.buckets[int(each_s * 1e6).bit_length()] += calls

    def below_us(self, percent: float) -> int:
        """Return the power of two, in microseconds, below which this percentage of calls stayed."""
        calls = 0
        for power, count in sorted(self.buckets.items()):
            calls += count
            if calls * 100 >= self.calls * percent:
                return 1 << power
        return 0


class SlowLogEntry(NamedTuple):
    """A command that took long."""

    id: int
    at_s: float
    took_us: int
    args: tuple[bytes, ...]
    sender: object
    """The client that sent it."""


class TimedBatch:
    """A batch being executed: `tell` passes on the replies, and the time around that is noted."""

    __slots__ = ("gathered", "sizes", "tell", "times")

    def __init__(self, gathered: PendingBatch, tell: OnReplies) -> None:
        self.gathered = gathered
        self.times = [perf_counter()]
        """The times when each piece began and when it was executed, in turn."""
        self.sizes: list[int] = []
        """The number of commands in each piece."""
        note, note_size = self.times.append, self.sizes.append

        def telling(replies: Sequence[Reply]) -> None:
            note(perf_counter())
            note_size(len(replies))
            tell(replies)
            note(perf_counter())

        self.tell = telling

    def pieces(self) -> Iterator[tuple[int, int, float]]:
        """Yield the beginning, end and duration of each piece."""
        first, begins, ends = 0, self.times[::2], self.times[1::2]
        for begin_s, end_s, size in zip(begins, ends, self.sizes, strict=False):
            yield first, first + size, end_s - begin_s
            first += size


class CommandStats:
    """The figures of one member, since its start or the last reset."""

    def __init__(self, vocabulary: CommandNaming | None = None) -> None:
        self.naming = vocabulary or CommandNaming()
        self.slow_us = SLOW_US
        """A command is slow from this many microseconds on; if negative, none is."""
        self.slow_log: deque[SlowLogEntry] = deque(maxlen=SLOW_LOG_LENGTH)
        self.spike_ms = 0
        """A command counts for LATENCY from this many milliseconds on; if 0, none does."""
        self.spikes: dict[str, deque[tuple[int, int]]] = {}
        """By event: the time in s, and the duration in ms."""
        self.highest: dict[str, int] = {}
        self.monitor: Callable[[Sequence[tuple[Command, object]]], None] | None = None
        """Receives all commands with their senders, while somebody wants to see them."""
        self._last_id = 0
        self.reset()

    def reset(self) -> None:
        """Reset all figures."""
        self.commands: dict[bytes, CommandCounters] = {}
        self.errors: Counter[str] = Counter()
        self.total = self.reads = self.misses = 0
        self._samples: deque[tuple[float, int]] = deque([(monotonic(), 0)], maxlen=16)

    def timed(self, gathered: PendingBatch, tell: OnReplies) -> TimedBatch:
        """`gathered` is about to be executed: return what passes its replies to `tell`."""
        return TimedBatch(gathered, tell)

    def executed(self, batch: TimedBatch, replies: Sequence[Reply], reads: bool) -> None:
        """`batch` was executed."""
        if not batch.gathered.commands:
            return
        times = batch.times
        took_s = sum(times[1::2]) - sum(times[:-1:2])
        self.answered(batch.gathered.commands, replies, took_s, reads)
        limit_s = 1e-6 * min(
            self.slow_us if self.slow_us >= 0 else NEVER, 1000 * self.spike_ms or NEVER
        )
        if took_s >= limit_s and (slow := [each for each in batch.pieces() if each[2] >= limit_s]):
            asked = [*batch.gathered.asked()]
            for begin, end, piece_s in slow:
                self._blame(asked[begin:end], piece_s)
        if self.monitor is not None:
            self.monitor(list(batch.gathered.asked()))

    def answered(
        self, commands: Sequence[Command], replies: Sequence[Reply], took_s: float, reads: bool
    ) -> None:
        """Count `commands`, at least one, that took `took_s` together."""
        each_s = took_s / len(commands)
        if type(commands) is not Packed:
            self._count_each(commands, each_s)
        elif self.naming.machines.isdisjoint(names := commands.names()):
            for name, calls in names.items():  # none of them has a prefix, or is a bundle
                self.count(name, calls, each_s)
        elif len(names) == 1:
            for name, calls in commands.inner().names().items():
                self.count(b"%b.%b" % (commands.last, name), calls, each_s)
        else:
            self._count_each([*commands], each_s)
        misses = native.misses(replies) if USED else None
        if misses is None:
            kinds = set(map(type, replies))
            misses = replies.count(None) if reads and NoneType in kinds else 0
            if Failure in kinds:
                for command, reply in zip(commands, replies, strict=True):
                    if isinstance(reply, Failure):
                        self.failed(self.naming.bare(command)[0], reply)
        if reads:
            self.reads += len(commands)
            self.misses += misses

    def _count_each(self, commands: Sequence[Command], each_s: float) -> None:
        """Count `commands` and those that they carry."""
        names, vocabulary = set(map(_name, commands)), self.naming
        if len(names) == 1 and names <= vocabulary.machines:
            words = [*map(_word, commands)]
            for word in set(words):
                self.count(b"%b.%b" % (commands[0][0], word), words.count(word), each_s)
            return
        if not names.isdisjoint(vocabulary.prefixes):
            commands = list(map(vocabulary.bare, commands))
            names = set(map(_name, commands))
        if len(names) == 1:
            self.count(commands[0][0], len(commands), each_s)
        else:
            for name, calls in Counter(map(_name, commands)).items():
                self.count(name, calls, each_s)
        if vocabulary.bundle in names:
            for command in commands:
                carried = vocabulary.carried(command) if command[0] == vocabulary.bundle else ()
                for each in carried:
                    self.count(each[0], 1, each_s / len(carried))

    def count(self, name: bytes, calls: int, each_s: float) -> None:
        """Count `calls` of a command."""
        figures = self.commands.get(name)
        if figures is None:
            figures = self.commands[name] = CommandCounters()
        figures.add(calls, each_s)
        self.total += calls
        now_s = monotonic()
        if now_s - self._samples[-1][0] > EVERY_S:
            self._samples.append((now_s, self.total))

    def failed(self, name: bytes, failure: Failure) -> None:
        """Count an error in the reply to a command already counted."""
        self.commands[name].failed += 1
        self.errors[failure.text.partition(" ")[0]] += 1

    @property
    def rate(self) -> float:
        """Return the commands per second, over the last one and a half seconds."""
        now_s = monotonic()
        since_s, before = next(
            (each for each in self._samples if now_s - each[0] < 16 * EVERY_S), (now_s, self.total)
        )
        return (self.total - before) / max(now_s - since_s, EVERY_S)

    def by_name(self) -> Iterator[tuple[str, CommandCounters]]:
        """Yield the figures of each command by name, in whatever case clients wrote it."""
        found: dict[str, CommandCounters] = {}
        for name, figures in self.commands.items():
            lower = name.decode("latin-1").lower()
            if (before := found.get(lower)) is None:
                before = found[lower] = CommandCounters()
            before.calls += figures.calls
            before.failed += figures.failed
            before.seconds += figures.seconds
            before.buckets += figures.buckets
        return iter(sorted(found.items()))

    def _blame(self, asked: Sequence[tuple[Command, object]], took_s: float) -> None:
        """Note these slow commands, with their senders."""
        vocabulary = self.naming
        asked = [each for each in asked if vocabulary.name(each[0]) not in vocabulary.hidden]
        if not asked:
            return
        short = vocabulary.short
        suspects = [each for each in asked if vocabulary.name(each[0]) not in short] or asked
        took_us = int(took_s * 1e6 / len(suspects))
        if 0 <= self.slow_us <= took_us:
            for command, asker in suspects:
                self._last_id += 1
                kept = self._trimmed(vocabulary.bare(command))
                self.slow_log.appendleft(
                    SlowLogEntry(self._last_id - 1, time(), took_us, kept, asker)
                )
        if self.spike_ms and took_us >= 1000 * self.spike_ms:
            quick = vocabulary.name(suspects[0][0]) in short
            self.spiked("fast-command" if quick else "command", took_us // 1000)

    def spiked(self, event: str, took_ms: int) -> None:
        """An event took `took_ms`; of each second, the longest counts."""
        now_s = int(time())
        spikes = self.spikes.setdefault(event, deque(maxlen=SPIKES))
        if spikes and spikes[-1][0] == now_s:
            took_ms = max(took_ms, spikes.pop()[1])
        spikes.append((now_s, took_ms))
        self.highest[event] = max(self.highest.get(event, 0), took_ms)

    def _trimmed(self, command: Command) -> tuple[bytes, ...]:
        """Return the part of `command` to keep, in the format of redis-server."""
        if command[0] == self.naming.bundle:
            carried = self.naming.carried(command)
            command = [command[0], *(word for each in carried for word in each)]
        kept = [
            arg if len(arg) <= BYTES else b"%b... (%d more bytes)" % (arg[:BYTES], len(arg) - BYTES)
            for arg in command[:ARGUMENTS]
        ]
        if len(command) > ARGUMENTS:
            kept[-1] = b"... (%d more arguments)" % (len(command) - ARGUMENTS + 1)
        return tuple(kept)
