"""Several machines beside each other on one log.

A command whose first word names a machine goes to that machine, without the word.  All others go to
the first machine, which keeps cluster time and the feature level that all members support.  A
machine that was never used leaves no trace: digest and snapshot are then those of the first one
alone, and so stay compatible with versions that had only that one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b
from itertools import chain, groupby
from operator import itemgetter
from typing import TypeVar

from comitia._deprecated.members import adapt, old_members
from comitia.extension import Packed
from comitia.kernel import DecodeError
from comitia.machines.cluster_state import ClusterState, ClusterStateStore
from comitia.machines.reply import Reply
from comitia.machines.state_machine import (
    Command,
    LeaseOwner,
    Millis,
    OnReplies,
    Restorable,
    StateMachine,
)

MARK = b"\xc1"
"""Begins the chunk that names the next machine in a snapshot; MessagePack never uses it."""
_ESCAPED = MARK + b"\0"
"""Replaces `MARK` where a machine's own chunk begins with it."""

M = TypeVar("M")

_name, _rest = itemgetter(0), itemgetter(slice(1, None))


@old_members("knows")
class Multiplexer:
    """The `first` machine, and others by name; see `comitia.machines.state_machine` for each
    call."""

    def __init__(
        self, first: StateMachine, others: Mapping[bytes, Callable[[], StateMachine]]
    ) -> None:
        """The names must not contain a zero byte."""
        assert not any(b"\0" in name or not name for name in others), others
        adapt(first, StateMachine, "knows")
        assert isinstance(first, ClusterStateStore), first
        self.cluster = ClusterState()
        """Cluster time and the feature level."""
        first.store_cluster_state(self.cluster)
        self.first: StateMachine = first
        self._make = dict(others)
        self.others = {name: make() for name, make in others.items()}
        self.used: set[bytes] = set()
        """The names of the machines that have executed a command."""
        self._names = frozenset(others)
        self._leasing = [
            (name, machine)
            for name, machine in ((b"", first), *self.others.items())
            if isinstance(machine, LeaseOwner)
        ]

    @property
    def supported_level(self) -> int:
        """The newest feature level that this version supports."""
        return self.first.supported_level

    @property
    def level(self) -> int:
        """The newest feature level that commands may use."""
        return self.cluster.level

    @property
    def time_ms(self) -> Millis:
        """The latest time that a batch carried."""
        return self.cluster.time_ms

    def machine(self, name: bytes) -> StateMachine:
        """Return the state machine of this name; the primary one has the empty name."""
        return self.others[name] if name else self.first

    def _each(self) -> list[tuple[bytes, StateMachine]]:
        """Return the machines that were used, always in the same order."""
        return [(name, self.others[name]) for name in sorted(self.used)] if self.used else []

    def _all_for_first(self, commands: Sequence[Command]) -> bool:
        names = commands.names() if type(commands) is Packed else map(_name, commands)
        return self._names.isdisjoint(names)

    def _runs(self, commands: Sequence[Command]) -> Sequence[tuple[bytes, Sequence[Command]]]:
        """Return runs of consecutive commands for one machine, with its name; b"" is the
        first machine.  Some of `commands` must be for another one.
        """
        if type(commands) is Packed and len(commands.names()) == 1:
            return [(commands.last, commands.inner())]
        runs: list[tuple[bytes, list[Command]]] = []
        for name, group in groupby(commands, _name):
            if name in self._names:
                runs.append((name, [*map(_rest, group)]))
            elif runs and not runs[-1][0]:
                runs[-1][1].extend(group)
            else:
                runs.append((b"", [*group]))
        return runs

    def apply(
        self,
        commands: Sequence[Command],
        time_ms: Millis = 0,
        origin: int = 0,
        told: OnReplies | None = None,
    ) -> list[Reply]:
        """Execute `commands` in order, each by its machine."""
        self.cluster.advance(time_ms)
        if self._all_for_first(commands):
            replies = self.first.apply(commands, time_ms, origin, told)
        else:
            replies = []
            self.first.apply((), time_ms, origin)  # every batch expires some of its data
            for name, run in self._runs(commands):
                if name:
                    self.used.add(name)
                machine = self.others[name] if name else self.first
                replies += machine.apply(run, time_ms, origin, told)
        for name in self.used:  # in any order: they know nothing of each other
            if (machine := self.others[name]).due(time_ms):
                machine.apply((), time_ms, origin)
        return replies

    def read(
        self, commands: Sequence[Command], now_ms: Millis = 0, told: OnReplies | None = None
    ) -> list[Reply]:
        """Execute `commands`, which only read, each by its machine."""
        if self._all_for_first(commands):
            return self.first.read(commands, now_ms, told)
        replies: list[Reply] = []
        for name, run in self._runs(commands):
            replies += (self.others[name] if name else self.first).read(run, now_ms, told)
        return replies

    def due(self, now_ms: Millis) -> bool:
        """Would any data expire by `now_ms`?"""
        if self.first.due(now_ms):
            return True
        for name in self.used:  # noqa: SIM110 - each turn with reads asks, and a generator is slow
            if self.others[name].due(now_ms):
                return True
        return False

    def facts(self) -> Mapping[str, str]:
        """Return the amount of data stored by all machines."""
        told = [machine.facts() for _, machine in self._each()]
        return {name: fact for facts in (self.first.facts(), *told) for name, fact in facts.items()}

    def forget(self, origin: int) -> None:
        """Release everything that clients of `origin` held open."""
        for machine in (self.first, *self.others.values()):
            machine.forget(origin)

    # -- see `LeaseOwner`: the name of a lease begins with that of its machine --

    def renewed(self) -> list[tuple[bytes, int, Millis]]:
        """Return each lease that began or was renewed since the last call."""
        return [
            (b"%b\0%b" % (name, lease), renewal, ttl_ms)
            for name, machine in self._leasing
            for lease, renewal, ttl_ms in machine.renewed()
        ]

    def expire(self, name: bytes, renewal: int) -> Command | None:
        """Return the command that ends a lease which was not renewed again."""
        of, _, lease = name.partition(b"\0")
        machine = self.others[of] if of else self.first
        assert isinstance(machine, LeaseOwner)
        command = machine.expire(lease, renewal)
        return [of, *command] if of and command else command

    def renews(self, command: Command) -> bool:
        """Return whether `command` only keeps a lease alive: see `RenewalClassifier`."""
        machine = self.first
        if command[0] in self._names:
            machine, command = self.others[command[0]], command[1:]
        # Not `isinstance`, which takes microseconds for a protocol.
        renews = getattr(machine, "renews", None)
        return bool(command and renews and renews(command))

    # -- the whole --

    def resume(self) -> None:
        """Go on from a backup: see `Restorable`."""
        for machine in (self.first, *(machine for _, machine in self._each())):
            if isinstance(machine, Restorable):
                machine.resume()

    def digest(self) -> bytes:
        """Return 32 bytes that equal states share."""
        digest = self.first.digest()
        for name, machine in self._each():
            digest = blake2b(digest + machine.digest(), key=name[:64], digest_size=32).digest()
        return digest

    def snapshot(self) -> Iterator[bytes]:
        """Return the present states, in chunks, while `apply` goes on."""
        if not self.used:
            return self.first.snapshot()
        others = [(MARK + name, machine.snapshot()) for name, machine in self._each()]
        return chain(
            map(_escaped, self.first.snapshot()),
            chain.from_iterable(chain((mark,), map(_escaped, each)) for mark, each in others),
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the states; raises DecodeError if the chunks hold none, or lack a machine."""
        parts = _SnapshotSections(chunks)
        self.first.restore(parts.next())  # each reads its chunks to the end
        found = set()
        while parts.name:
            if parts.name not in self.others:
                shown = parts.name.decode("utf-8", "backslashreplace")
                raise DecodeError(f"this version has no {shown}, of which the snapshot has data")
            found.add(parts.name)
            self.others[parts.name].restore(parts.next())
        # reset in place, so that followers of the machine keep following
        for name in self.used - found:
            self.others[name].restore(self._make[name]().snapshot())
        self.used = found


def _escaped(chunk: bytes) -> bytes:
    return _ESCAPED + chunk[1:] if chunk.startswith(MARK) else chunk


class _SnapshotSections:
    """The chunks of a snapshot, machine by machine."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self.name = b""
        """The name of the machine whose chunks come next; empty when there are no more."""

    def next(self) -> Iterator[bytes]:
        """Yield the chunks of one machine."""
        self.name = b""
        for chunk in self._chunks:
            if not chunk.startswith(MARK):
                yield chunk
            elif chunk.startswith(_ESCAPED):
                yield MARK + chunk[2:]
            else:
                self.name = chunk[1:]
                return


def find_machine(machine: StateMachine, kind: type[M]) -> M | None:
    """Return the machine of this `kind`: `machine` itself, or one inside it."""
    if isinstance(machine, kind):
        return machine
    if isinstance(machine, Multiplexer):
        for each in (machine.first, *machine.others.values()):
            if isinstance(each, kind):
                return each
    return None
