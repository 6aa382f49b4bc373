"""Runs several state machines on one log, and owns their cluster time and feature level.

A command whose first word is the name of a secondary state machine goes to that machine, without
the word.  All other commands go to the primary one, which also stores the shared state
(`comitia.machines.cluster_state`).  A secondary machine that was never used is left out of digests
and snapshots, so these stay compatible with versions that had only the primary machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b
from itertools import chain, groupby
from operator import itemgetter
from typing import TypeVar

from comitia._deprecated.members import adapt, old_attributes, old_members
from comitia.extension import Packed
from comitia.kernel import DecodeError
from comitia.machines.cluster_state import ClusterState, ClusterStateStore
from comitia.machines.file_owner import FileOwner, checkpoint_of, restore_from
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
"""Begins the chunk that names the next state machine in a snapshot; MessagePack never uses it."""
_ESCAPED = MARK + b"\0"
"""Replaces `MARK` at the start of a state machine's own chunk."""

M = TypeVar("M")

_name, _rest = itemgetter(0), itemgetter(slice(1, None))


@old_members("knows")
@old_attributes("first", "others")
class Multiplexer(FileOwner):
    """A `StateMachine` that routes each command to a primary or a named secondary machine."""

    def __init__(
        self, first: StateMachine, others: Mapping[bytes, Callable[[], StateMachine]]
    ) -> None:
        """`first` is the primary machine; `others` has a factory for each secondary one, by name.

        A name must not be empty, nor contain a zero byte.
        """
        assert not any(b"\0" in name or not name for name in others), others
        adapt(first, StateMachine, "knows")
        self.cluster = ClusterState()
        """Cluster time and the feature level."""
        self._shared: ClusterState | StateMachine = first  # a program's machine may keep its own
        if isinstance(first, ClusterStateStore):
            first.store_cluster_state(self.cluster)
            self._shared = self.cluster
        self.primary: StateMachine = first
        self._make = dict(others)
        self.secondaries = {name: make() for name, make in others.items()}
        self.used: set[bytes] = set()
        """The names of the secondary machines that have executed a command."""
        self._names = frozenset(others)
        self._lease_owners = [
            (name, machine)
            for name, machine in ((b"", first), *self.secondaries.items())
            if isinstance(machine, LeaseOwner)
        ]

    @property
    def supported_level(self) -> int:
        """The newest feature level that this version supports."""
        return self.primary.supported_level

    @property
    def level(self) -> int:
        """The cluster's feature level; commands introduced at higher levels are not allowed."""
        return self._shared.level

    @property
    def time_ms(self) -> Millis:
        """The cluster time in ms: the latest timestamp of any batch of commands applied so far."""
        time_ms: Millis = getattr(self._shared, "time_ms", 0)
        return time_ms

    def machine(self, name: bytes) -> StateMachine:
        """Return the state machine called `name`; the empty name selects the primary one."""
        return self.secondaries[name] if name else self.primary

    def _used_machines(self) -> list[tuple[bytes, StateMachine]]:
        """Return (name, machine) of each secondary state machine that was ever used, by name."""
        return [(name, self.secondaries[name]) for name in sorted(self.used)] if self.used else []

    def _all_for_primary(self, commands: Sequence[Command]) -> bool:
        names = commands.names() if type(commands) is Packed else map(_name, commands)
        return self._names.isdisjoint(names)

    def _runs(self, commands: Sequence[Command]) -> Sequence[tuple[bytes, Sequence[Command]]]:
        """Split `commands` into runs of consecutive commands for the same state machine.

        Return (state machine's name, commands) for each run.  The name is stripped from the front
        of each command, and is empty for the primary state machine.  At least one command must be
        for a secondary state machine.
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
        if self._all_for_primary(commands):
            replies = self.primary.apply(commands, time_ms, origin, told)
        else:
            replies = []
            self.primary.apply((), time_ms, origin)  # every batch expires some of its data
            for name, run in self._runs(commands):
                if name:
                    self.used.add(name)
                machine = self.secondaries[name] if name else self.primary
                replies += machine.apply(run, time_ms, origin, told)
        for name in self.used:  # in any order: they are independent
            if (machine := self.secondaries[name]).due(time_ms):
                machine.apply((), time_ms, origin)
        return replies

    def read(
        self, commands: Sequence[Command], now_ms: Millis = 0, told: OnReplies | None = None
    ) -> list[Reply]:
        """Execute `commands`, which only read, each by its machine."""
        if self._all_for_primary(commands):
            return self.primary.read(commands, now_ms, told)
        replies: list[Reply] = []
        for name, run in self._runs(commands):
            replies += (self.secondaries[name] if name else self.primary).read(run, now_ms, told)
        return replies

    def due(self, now_ms: Millis) -> bool:
        """Return whether any state machine has work due by `now_ms`, such as expiring keys."""
        if self.primary.due(now_ms):
            return True
        for name in self.used:  # noqa: SIM110 - each turn with reads asks, and a generator is slow
            if self.secondaries[name].due(now_ms):
                return True
        return False

    def facts(self) -> Mapping[str, str]:
        """Return the merged statistics, such as key counts, of all state machines in use."""
        told = [machine.facts() for _, machine in self._used_machines()]
        return {
            name: fact for facts in (self.primary.facts(), *told) for name, fact in facts.items()
        }

    def forget(self, origin: int) -> None:
        """Release everything that the clients of member `origin` held open."""
        for machine in (self.primary, *self.secondaries.values()):
            machine.forget(origin)

    # -- see `LeaseOwner`: the name of a lease begins with that of its machine --

    def renewed(self) -> list[tuple[bytes, int, Millis]]:
        """Return (name, renewal number, TTL in ms) of each lease renewed since the last call.

        Newly granted leases are included.  The result covers all state machines, and each lease's
        name is prefixed with the name of its state machine.
        """
        return [
            (b"%b\0%b" % (name, lease), renewal, ttl_ms)
            for name, machine in self._lease_owners
            for lease, renewal, ttl_ms in machine.renewed()
        ]

    def expire(self, name: bytes, renewal: int) -> Command | None:
        """Return the log command that expires the lease `name`.

        Return None if the lease has ended, or has been renewed since renewal number `renewal`.
        """
        of, _, lease = name.partition(b"\0")
        machine = self.secondaries[of] if of else self.primary
        assert isinstance(machine, LeaseOwner)
        command = machine.expire(lease, renewal)
        return [of, *command] if of and command else command

    def renews(self, command: Command) -> bool:
        """Return whether `command` only renews a lease or a session."""
        machine = self.primary
        if command[0] in self._names:
            machine, command = self.secondaries[command[0]], command[1:]
        # Not `isinstance`, which takes microseconds for a protocol.
        renews = getattr(machine, "renews", None)
        return bool(command and renews and renews(command))

    # -- snapshots --

    def resume(self) -> None:
        """After a restore from a backup, let each state machine prepare for the new cluster.

        Each advances its revisions or fencing tokens, so that no value that clients saw before the
        restore is issued again.
        """
        for machine in (self.primary, *(machine for _, machine in self._used_machines())):
            if isinstance(machine, Restorable):
                machine.resume()

    def digest(self) -> bytes:
        """Return a 32-byte digest that is the same for identical states."""
        digest = self.primary.digest()
        for name, machine in self._used_machines():
            digest = blake2b(digest + machine.digest(), key=name[:64], digest_size=32).digest()
        return digest

    def snapshot(self) -> Iterator[bytes]:
        """Return a snapshot of all state machines, as an iterator of chunks.

        `apply` may be called while the chunks are being read.
        """
        return self._joined(lambda name, machine: machine.snapshot())

    def checkpoint(self, directory: str) -> Iterator[bytes]:
        """Return a checkpoint of all state machines; each gets a subdirectory of `directory`."""
        return self._joined(lambda name, machine: checkpoint_of(machine, _part(directory, name)))

    def _joined(
        self, chunks_of: Callable[[bytes, StateMachine], Iterator[bytes]]
    ) -> Iterator[bytes]:
        """Return the chunks of all state machines in use, each after a chunk that names it."""
        first = chunks_of(b"", self.primary)
        if not self.used:
            return first
        others = [(MARK + name, chunks_of(name, each)) for name, each in self._used_machines()]
        return chain(
            map(_escaped, first),
            chain.from_iterable(chain((mark,), map(_escaped, each)) for mark, each in others),
        )

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Restore all state machines from the snapshot in `chunks`.

        Raises DecodeError if the snapshot is invalid or includes an unknown state machine.
        """
        self._restore(chunks, None)

    def check_checkpoint(self, directory: str) -> Iterator[int]:
        """Let each state machine verify its subdirectory of a checkpoint."""
        for name, machine in [(b"", self.primary), *self._used_machines()]:
            if isinstance(machine, FileOwner):
                yield from machine.check_checkpoint(_part(directory, name))

    def restore_checkpoint(self, chunks: Iterable[bytes], directory: str) -> None:
        """Restore all state machines from a `checkpoint`."""
        self._restore(chunks, directory)

    def _restore(self, chunks: Iterable[bytes], directory: str | None) -> None:
        parts = _SnapshotSections(chunks)

        def restore_next(name: bytes) -> None:  # each machine reads its chunks to the end
            restore_from(self.machine(name), parts.next(), directory and _part(directory, name))

        restore_next(b"")
        found = set()
        while parts.name:
            if parts.name not in self.secondaries:
                shown = parts.name.decode("utf-8", "backslashreplace")
                raise DecodeError(f"this version has no {shown}, of which the snapshot has data")
            found.add(parts.name)
            restore_next(parts.name)
        # Reset them in place, so that subscribers to their changes stay subscribed.
        for name in self.used - found:
            self.secondaries[name].restore(self._make[name]().snapshot())
        self.used = found


def _part(directory: str, name: bytes) -> str:
    """Return the subdirectory of a checkpoint's `directory` for the state machine `name`."""
    return f"{directory}/{name.decode() or 'primary'}"


def _escaped(chunk: bytes) -> bytes:
    return _ESCAPED + chunk[1:] if chunk.startswith(MARK) else chunk


class _SnapshotSections:
    """Splits the chunks of a snapshot into one section per state machine."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self.name = b""
        """The name of the machine whose chunks come next; empty when there are no more."""

    def next(self) -> Iterator[bytes]:
        """Yield the next section of the snapshot: all chunks that belong to one state machine.

        Afterwards `self.name` names the state machine of the following section, or is empty at the
        end of the snapshot.
        """
        self.name = b""
        for chunk in self._chunks:
            if not chunk.startswith(MARK):
                yield chunk
            elif chunk.startswith(_ESCAPED):
                yield MARK + chunk[2:]
            else:
                self.name = chunk[1:]
                return


def services_of(machine: StateMachine) -> dict[str, StateMachine]:
    """Return `machine`, or the machines in a multiplexer, by the names that operators know.

    The primary machine comes first.  It has no name in the log, and may declare a `service_name`.
    """
    if not isinstance(machine, Multiplexer):
        return {getattr(machine, "service_name", "state"): machine}
    named = {name.decode(): each for name, each in machine.secondaries.items()}
    return services_of(machine.primary) | named


def find_machine(machine: StateMachine, kind: type[M]) -> M | None:
    """Return the state machine of type `kind`, or None if there is none.

    The candidates are `machine` itself and, if it is a `Multiplexer`, the state machines inside it.
    """
    if isinstance(machine, kind):
        return machine
    if isinstance(machine, Multiplexer):
        for each in (machine.primary, *machine.secondaries.values()):
            if isinstance(each, kind):
                return each
    return None
