"""Members of an object without ports, disks or threads, for tests of its class.

Each call runs on all of them at once.  The test fails for everything that would make real members
differ: a clock, random numbers, `id()`, a file; an order that depends on the history of a set or on
hashes; a value that cannot be saved; a query that changes the object; a command that raises
half-way.  One member is restored from a snapshot after each command, and one lives in a process
with other hashes.
"""

from __future__ import annotations

import atexit
import os
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import cache
from importlib import import_module
from typing import IO, Any, TypeVar, cast
from weakref import WeakSet

import msgspec

from comitia.embedded.call import CallKind, OnReply, PendingCall
from comitia.embedded.errors import NotExecuted
from comitia.embedded.lifecycle import check_class
from comitia.embedded.machine import NOT_EXECUTED, ObjectMachine
from comitia.embedded.proxy import ObjectProxy
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command

T = TypeVar("T")


class ManualClock:
    """The time that replicated objects see."""

    def __init__(self) -> None:
        self.time_ms = 1_800_000_000_000

    def advance(self, seconds: float) -> None:
        """Let this much time pass."""
        self.time_ms += round(1000 * seconds)


class DivergenceError(AssertionError):
    """Members would not stay equal, or a method breaks a rule; the text names the cause."""


class InMemoryCluster:
    """All members of one object; takes the place of `Access` with real members."""

    is_here = False

    def __init__(self, make: Callable[[], Any], members: int, clock: ManualClock) -> None:
        """Raises TypeError if such an object cannot be replicated."""
        made = make()
        check_class(type(made))
        self._clock, self._make = clock, make
        self._machines = [ObjectMachine(made), *(ObjectMachine(make()) for _ in range(members - 1))]
        self._restored = ObjectMachine(make())
        self.users: WeakSet[object] = WeakSet()
        self._guard = threading.Lock()
        self.log: list[tuple[int, list[bytes]]] = []
        """The executed commands, with their times."""
        self.after: list[bytes] = []
        """The reply and the object after each command, for the process that repeats them."""
        first = self._machines[0]
        version = b"%d" % first.supported_level
        self._execute([b"LEVEL", version, version, first.begin_with()], "the object as it was made")

    @property
    def kind(self) -> type:
        """Return the class of the object."""
        return self._machines[0].kind

    def ask(
        self, way: CallKind, command: Command, within_s: float, tell: OnReply | None = None
    ) -> PendingCall:
        """Let all members execute `command`, and compare them.  Raises Differs."""
        with self._guard:  # sessions make calls from threads of their own
            return self._asked(PendingCall(way, command, within_s, tell))

    def _asked(self, ask: PendingCall) -> PendingCall:
        way, command = ask.way, ask.command
        name = f"{self.kind.__qualname__}{command[0].decode()}"
        if way == "command":
            first = self._machines[0]
            method = command[0].startswith(b".")
            reply = self._execute(
                first.written(command, 0, first.level) if method else command, name
            )
        else:
            reply = self._look(command, name)
        if isinstance(reply, bytes) and reply.startswith(NOT_EXECUTED):
            ask.end(NotExecuted(reply.removeprefix(NOT_EXECUTED).decode()))
        else:
            ask.end(reply)
        return ask

    def _execute(self, command: Command, name: str) -> Reply:
        machines, time_ms = [*self._machines, self._restored], self._clock.time_ms
        before = machines[0].begin_with()
        replies = [machine.apply([command], time_ms)[0] for machine in machines]
        states = [self._state(machine, name) for machine in machines]
        for reply, state, machine in zip(replies, states, machines, strict=True):
            who = "a member that was restored" if machine is self._restored else "another member"
            if state != states[0]:
                raise DivergenceError(
                    f"{name} leaves {who} with {_difference(machines[0], machine)}"
                )
            if reply != replies[0]:
                raise DivergenceError(f"{name} returns something else on {who}")
        if isinstance(replies[0], bytes) and replies[0].startswith(b"!") and before != states[0]:
            raise DivergenceError(
                f"{name} raised {machines[0].values.unpack(replies[0][1:])!r} after it had changed "
                "the object: check first, change later"
            )
        self.log.append((time_ms, list(command)))
        self.after.append(_outcome(replies[0], states[0]))
        chunks = list(machines[0].snapshot())
        self._restored.restore(chunks)
        return replies[0]

    def _state(self, machine: ObjectMachine, name: str) -> bytes:
        try:
            return machine.begin_with()
        except TypeError as error:
            raise DivergenceError(f"after {name} the object cannot be kept: {error}") from error

    def _look(self, command: Command, name: str) -> Reply:
        machine = self._machines[0]
        before = machine.begin_with()
        reply = machine.read([command], self._clock.time_ms)[0]
        if machine.begin_with() != before:
            raise DivergenceError(
                f"{name} is a query, and changed the object: mark it @comitia.command"
            )
        return reply

    def close(self, user: object) -> None:
        """Do nothing: no resource is open."""


def _outcome(reply: Reply, state: bytes) -> bytes:
    return (reply if isinstance(reply, bytes) else b"") + b"\0" + state


def _difference(one: ObjectMachine, other: ObjectMachine) -> str:
    """Return the name of the first attribute that differs."""
    mine, theirs = getattr(one.object, "__dict__", {}), getattr(other.object, "__dict__", {})
    for name in {**mine, **theirs}:
        here, there = mine.get(name), theirs.get(name)
        if one.values.pack(here) != one.values.pack(there):
            return f"another {name}: {here!r} and {there!r}"
    return "other attributes, or the same in another order"


class Replicas:
    """The type of the fixture `replicas`."""

    def __init__(self) -> None:
        self.clock = ManualClock()
        self._rehearsals: list[InMemoryCluster] = []

    def __call__(self, make: Callable[[], T], members: int = 2) -> list[T]:
        """Return a new object of class `make`, once for each of the members."""
        rehearsal = InMemoryCluster(make, members, self.clock)
        self._rehearsals.append(rehearsal)
        return [cast(T, ObjectProxy(cast(Any, rehearsal), rehearsal.kind)) for _ in range(members)]

    def finish(self) -> None:
        """Repeat everything in a process where strings have other hashes.  Raises Differs."""
        for rehearsal in self._rehearsals:
            if (difference := replay_difference(rehearsal)) is not None:
                raise DivergenceError(difference)


# The process with other hashes.


class ReplayLog(msgspec.Struct, array_like=True):
    """All executed commands, for the process that repeats them."""

    module: str
    kind: str
    log: list[tuple[int, list[bytes]]]


@cache
def _replay_process(process: int) -> subprocess.Popen[bytes]:
    """Return the process with other hashes that belongs to this `process`."""
    seed = "1" if os.environ.get("PYTHONHASHSEED") != "1" else "2"
    other = subprocess.Popen(
        [
            sys.executable,
            "-P",
            "-c",
            "from comitia.embedded.testing import serve_replays; serve_replays()",
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=os.environ | {"PYTHONHASHSEED": seed, "PYTHONPATH": os.pathsep.join(sys.path)},
    )
    atexit.register(other.wait)
    atexit.register(_stdin(other).close)
    return other


def _stdin(other: subprocess.Popen[bytes]) -> IO[bytes]:
    assert other.stdin is not None
    return other.stdin


def replay_difference(rehearsal: InMemoryCluster) -> str | None:
    """Return the command whose result differs where strings have other hashes, or None.

    Classes that another process cannot import, such as those defined in functions, are skipped.
    """
    kind = rehearsal.kind
    if "<locals>" in kind.__qualname__:
        return None
    other = _replay_process(os.getpid())
    _write(_stdin(other), ReplayLog(kind.__module__, kind.__qualname__, rehearsal.log))
    assert other.stdout is not None
    after = msgspec.msgpack.decode(_read(other.stdout), type=list[bytes] | None)
    for (_, command), here, there in zip(rehearsal.log, rehearsal.after, after or (), strict=False):
        if here != there:
            name = f"{kind.__qualname__}{command[0].decode()}"
            return f"{name} does something else where strings have other hashes: does it sort sets?"
    return None


def serve_replays() -> None:
    """Repeat the commands of another process, and report the results, until that process ends."""
    answers = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # text that modules print during their import is no answer
    while data := _read(sys.stdin.buffer):
        _write(answers, _replay(msgspec.msgpack.decode(data, type=ReplayLog)))


def _replay(script: ReplayLog) -> list[bytes] | None:
    try:
        kind: Any = import_module(script.module)
        for part in script.kind.split("."):
            kind = getattr(kind, part)
    except (ImportError, AttributeError):
        return None
    machine = ObjectMachine(kind.__new__(kind))
    after = []
    for time_ms, command in script.log:
        reply = machine.apply([command], time_ms)[0]
        after.append(_outcome(reply, machine.begin_with()))
    return after


def _write(file: IO[bytes], value: object) -> None:
    data = msgspec.msgpack.encode(value)
    file.write(len(data).to_bytes(8, "little") + data)
    file.flush()


def _read(file: IO[bytes]) -> bytes:
    return file.read(int.from_bytes(file.read(8), "little"))
