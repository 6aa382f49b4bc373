"""A Python object as a machine: see `comitia.machines.state_machine.StateMachine`.

A command is the name of a method behind a dot, its arguments, and the time until which it may be
executed, so that an abandoned call ends for good.  Its reply is `=` and the method's result, or `!`
and its exception: an exception is an answer like any other, and all members go on.

    .take ARGS KWARGS UNTIL SIGN  a method, and the code that it is where it was called
    LEVEL 2 2 OBJECT         from here on methods of version 2 may be called; the first one brings
                             the object to begin with, so that members need not make equal ones
    DO word [argument ...]   for `comitia.machines.locks`, which stands beside the object
    ASK word [argument ...]  the same, only reading

Members must end up equal.  So an error that may affect only one of them, such as a lack of memory,
stops that member; a member that is alone cannot differ from others, and answers.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from hashlib import blake2b
from inspect import signature
from itertools import chain, islice
from pathlib import PurePath
from traceback import extract_tb
from typing import Any

import msgspec

from comitia.embedded.code_digest import code_signature, signatures_differ
from comitia.embedded.decorators import CommandMethod, ReplicatedMethod, replicated_methods
from comitia.embedded.determinism import ExecutionContext
from comitia.embedded.divergence import COMPARE, OBJECT, Checkpoint, apply_part
from comitia.embedded.errors import NotExecuted
from comitia.embedded.fork_snapshot import run_in_fork
from comitia.embedded.mutation_check import MutationCheck
from comitia.embedded.serialization import (
    UNREADABLE,
    Field,
    SchemaUsage,
    SerializationError,
    Serializer,
    TooManyEntries,
)
from comitia.errors import Error
from comitia.kernel import DecodeError, Record
from comitia.machines.locks import LockMachine
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command, OnReplies
from comitia.system import gc
from comitia.system.logging import Logger

log = Logger("comitia.embedded")

NOOP: Command = (b"NOTHING",)
"""Takes the place of a withdrawn command."""
VERSION: Command = [b"ASK", b"VERSION"]
"""Asks for the version of the class that all members run."""
NOT_EXECUTED = b"?"
"""Begins the reply to a command that was not executed; the reason follows."""


class OutdatedCode(Error, ValueError):
    """This member's code lacks something that others have executed: it must not continue."""


CHUNK = 1 << 20
MAX_INLINE_ENTRIES = 10_000
"""An object with no more entries is saved at once, a larger one by a copy of the process."""
MAX_BYTES = 4 << 20
"""The largest command: while members copy it, they do nothing else."""


class _Head(Record):
    """The first chunk of a snapshot."""

    level: int
    shape: int
    time_ms: int
    number: int
    beside: int
    """This many chunks of `LockMachine` follow, and then those of the object."""


_encode_head = msgspec.msgpack.Encoder().encode
_decode_head = msgspec.msgpack.Decoder(_Head).decode


class ObjectMachine:
    """One object, and the data replicated with it."""

    def __init__(self, made: Any) -> None:
        self.kind = type(made)
        self.values = Serializer(self.kind)
        self.marks = replicated_methods(self.kind)
        self.object = made
        self.level = 0
        """The version whose methods may be called; 0 before the first command."""
        self._shape = 0  # the version whose code made the present object
        self.time_ms = 0
        self._number = 0  # the number of commands so far
        self._signs: dict[bytes, bytes] = {}  # the latest comparison
        self.longest = (0.0, "")
        """The longest time that a method took, in seconds, and its name; reset when read."""
        self.coordination = LockMachine()
        """Locks and related tools, beside the object."""
        self.copies = False
        """Whether this process may be copied, to save an object that takes long."""
        self.alone = False
        """Whether there is no other member, nor will be."""
        self.starved = False
        """Whether a command ran out of memory.  It may succeed when repeated: save the outcome."""
        self.moment: Checkpoint | None = None
        """The last time at which members were to compare their objects."""
        self.compares = False
        """Whether this member takes part in comparisons at present."""
        self.guard: MutationCheck | None = None
        """Checks the queries."""
        self._functions = {b"." + name.encode(): mark for name, mark in self.marks.items()}

    @property
    def supported_level(self) -> int:
        """The version of the class: a mark with a later `since` is a mistake."""
        version = getattr(self.kind, "version", 1)
        return version if type(version) is int else 1

    def begin_with(self) -> bytes:
        """Return the present object as bytes.  Raises TypeError, naming what cannot be saved."""
        try:
            return self.values.pack(self.object)
        except SerializationError as error:
            for name, value in (
                vars(self.object).items() if hasattr(self.object, "__dict__") else ()
            ):
                try:
                    self.values.pack(value)
                except SerializationError as reason:
                    raise SerializationError(
                        f"{self.kind.__qualname__}.{name}: {reason}"
                    ) from error
            raise

    # -- see Machine --

    def apply(
        self,
        commands: Sequence[Command],
        time_ms: int = 0,
        origin: int = 0,
        told: OnReplies | None = None,
    ) -> list[Reply]:
        """Execute `commands` in order."""
        self.time_ms = max(self.time_ms, time_ms)
        replies: list[Reply] = []
        for command in commands:
            self._number += 1
            replies.append(self._execute(command))
        if told is not None:
            told(replies)
        return replies

    def _execute(self, command: Command) -> Reply:
        if command[0] == b"DO":
            return self.coordination.apply([command[1:]], self.time_ms)[0]
        if command[0] == b"LEVEL":
            self.moment = None
            self._raise(int(command[1]), int(command[2]), command[3])
        elif command[0] == COMPARE:
            self._compare_here()
        elif command[0] == OBJECT:
            apply_part(self, command, self._again)
        if not command[0].startswith(b"."):
            return b""
        mark = self._functions.get(command[0])
        if not isinstance(mark, CommandMethod):
            raise OutdatedCode(
                f"another member has executed {self.kind.__qualname__}{command[0].decode()}, which "
                "is not in the code of this one: start it with the newer code"
            )
        if 0 < int(command[3]) < self.time_ms:
            return NOT_EXECUTED + b"the cluster did not answer in time"
        if command[4] != self._signs.get(command[0]):
            self._compare(mark, command)
        try:
            given = self.arguments(command)
        except UNREADABLE as error:
            raise OutdatedCode(
                f"{mark.function.__qualname__} was called with what the code of this member lacks: "
                f"{error}; start it with the code that others run, or that it ran before"
            ) from error
        if self.moment is not None:
            self.moment = self.moment.noted(mark, command, self.time_ms, self._number)
        return self._call(mark, lambda: given, self.time_ms)

    def _compare_here(self) -> None:
        """Save the object as it is at this moment: see `divergence.py`."""
        pieces: Iterator[bytes] = iter(())
        if self.compares:
            pack = partial(self.values.pack, self.object, by_value=True)
            with suppress(OSError, SerializationError):  # saving the object reports the problem
                try:
                    pieces = iter([pack(MAX_INLINE_ENTRIES if self.copies else math.inf)])
                except TooManyEntries:
                    pieces = run_in_fork(pack)
        self.moment = Checkpoint(self._number, pieces)

    def _again(
        self, mark: CommandMethod[..., Any], command: Command, time_ms: int, number: int
    ) -> None:
        """Repeat earlier commands on another object."""
        self._number, number = number, self._number
        self._call(mark, partial(self.arguments, command), time_ms)
        self._number = number

    def arguments(
        self, command: Command, look: SchemaUsage | None = None
    ) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return the arguments of a call.  Raises `UNREADABLE`."""
        args = self.values.unpack(command[1], look)
        kwargs = self.values.unpack(command[2], look) or {}
        if look is not None:
            look.met.add((command[0].decode(), str(len(args)), *kwargs))
        return args, kwargs

    def written(
        self, command: Command, until_ms: int, level: int, look: SchemaUsage | None = None
    ) -> Command:
        """Return a call in written form; it is not executed after `until_ms`, if given.

        Raises NotExecuted when this member could not execute it: then no member may try.
        """
        mark = self._functions[command[0]]
        try:
            self.arguments(command, look)
        except UNREADABLE as error:
            raise NotExecuted(
                f"{mark.function.__qualname__}: the process that has this folder's member does not "
                f"know an argument: {error}"
            ) from error
        return [*command, b"%d" % until_ms, code_signature(mark, level)]

    def unread(self, command: Command, look: SchemaUsage) -> str:
        """Return why this member could not execute a call; empty if it could."""
        mark = self._functions.get(command[0])
        if not isinstance(mark, CommandMethod):
            return f"it has no {self.kind.__qualname__}{command[0].decode()}"
        refusal = ""
        try:
            args, kwargs = self.arguments(command, look)
            for _, body in mark.bodies:
                try:
                    signature(body).bind(None, *args, **kwargs)
                except TypeError as error:
                    refusal = f"{mark.function.__qualname__}: {error}"
                else:
                    return ""
        except UNREADABLE as error:
            refusal = str(error)
        return refusal

    def without(self, command: Command, lacking: Collection[Field]) -> Command:
        """Return a call without the fields that some members are `lacking`.

        Raises NotExecuted if one of them has another value than its default.
        """
        try:
            args, kwargs = self.arguments(command)
            packed = [self.values.pack(each, without=lacking) for each in (args, kwargs or None)]
        except SerializationError as error:
            raise NotExecuted(
                f"not all members know {error}: pass a value there when all run the same code"
            ) from error
        return [command[0], *packed, *command[3:]]

    def _compare(self, mark: ReplicatedMethod[..., Any], command: Command) -> None:
        """Warn, once, if a command has other code here than where it was called."""
        name, own = mark.function.__qualname__, code_signature(mark, self.level)
        self._signs[command[0]] = command[4]
        if signatures_differ(own, command[4]):
            log.error(
                f"{name} was changed without a new version: it is executed by other code here than "
                "where it was called, and members may differ from now on; mark what it does now "
                "since=..., and keep what it did as older={...}"
            )

    def _raise(self, level: int, shape: int, begin: bytes) -> None:
        """Allow calls to methods of version `level` from this point."""
        if level > self.supported_level:
            raise OutdatedCode(self._newer(level))
        if not self.level:
            self.object, self._shape = self.values.unpack(begin), shape
        self.level = max(self.level, level)
        if self._shape < self.level:
            # An exception stops the members, all at this place, until their code is corrected.
            if (upgrade := getattr(self.object, "upgrade", None)) is not None:
                with ExecutionContext(self.time_ms, self._number):
                    upgrade(self._shape)
            self._shape = self.level

    def _newer(self, level: int) -> str:
        name = self.kind.__qualname__
        return f"the data are of {name} version {level}, and this is version {self.supported_level}"

    def refusal(self, word: bytes, level: int) -> str | None:
        """Return why method `word` cannot be called at `level`, None if it can."""
        mark = self._functions.get(word)
        if mark is not None and level >= mark.since:
            return None
        name = f"{self.kind.__qualname__}{word.decode()}"
        if mark is None:
            return f"the process that has this folder's member runs older code, without {name}"
        if mark.body(max(1, level)) is None:
            return f"{name} is there once all members run version {mark.bodies[-1][0]}"
        return None

    def _call(
        self,
        mark: ReplicatedMethod[..., Any],
        given: Callable[[], tuple[Sequence[Any], Mapping[str, Any]]],
        time_ms: int,
    ) -> bytes:
        body = mark.function if self.level >= mark.since else mark.body(max(1, self.level))
        if body is None:
            return NOT_EXECUTED + b"not all members run its version yet"
        began_s = time.monotonic()
        with ExecutionContext(time_ms, self._number):
            try:
                args, kwargs = given()
                result = body(self.object, *args, **kwargs)
                return b"=" + self.values.pack(result)
            except BaseException as error:  # noqa: BLE001 - it is the caller's answer
                if isinstance(error, MemoryError) and isinstance(mark, CommandMethod):
                    self._starve(mark)
                return b"!" + self._pack_error(mark, error)
            finally:
                took_s = time.monotonic() - began_s
                if took_s > self.longest[0]:
                    self.longest = took_s, mark.function.__qualname__

    def _starve(self, mark: ReplicatedMethod[..., Any]) -> None:
        if not self.alone:
            raise MemoryError(
                f"{mark.function.__qualname__} found no memory, where others may have had some: if "
                "it was asked for too much, let it refuse that, and start all members with the new "
                "code"
            )
        self.starved = True

    def _pack_error(self, mark: ReplicatedMethod[..., Any], error: BaseException) -> bytes:
        if frames := extract_tb(error.__traceback__)[1:]:
            last = frames[-1]  # the caller's own traceback does not lead there
            error.add_note(f"in {last.name} ({PurePath(last.filename).name}:{last.lineno})")
        error.__traceback__ = error.__cause__ = error.__context__ = None
        if isinstance(error, SerializationError):
            name = mark.function.__qualname__
            error = TypeError(f"{name} was executed, but its result cannot be told: {error}")
        try:
            return self.values.pack(error)
        except SerializationError:  # an exception's traceback belongs to this process alone
            return self.values.pack(RuntimeError(f"{type(error).__qualname__}: {error}"))

    def read(
        self, commands: Sequence[Command], now_ms: int = 0, told: OnReplies | None = None
    ) -> list[Reply]:
        """Answer questions."""
        now_ms = max(now_ms, self.time_ms)
        replies: list[Reply] = [
            max(1, self.level)
            if command == VERSION
            else self.coordination.read([command[1:]])[0]
            if command[0] == b"ASK"
            else self._query(command, now_ms)
            for command in commands
        ]
        if told is not None:
            told(replies)
        return replies

    def _query(self, command: Command, now_ms: int) -> bytes:
        if self.guard is None:
            return self.answer(command, now_ms)
        return self.guard.watched(command, partial(self.answer, command, now_ms))

    def answer(self, command: Command, now_ms: int = 0) -> bytes:
        """Return the result of a query."""
        given = partial(self.arguments, command)
        return self._call(self._functions[command[0]], given, max(now_ms, self.time_ms))

    def due(self, now_ms: int) -> bool:
        """Return nothing: an object does nothing by itself."""
        return False

    def facts(self) -> Mapping[str, str]:
        """Return nothing: only the object knows."""
        return {}

    def forget(self, origin: int) -> None:
        """Do nothing: no connection has any state here."""

    def renewed(self) -> Sequence[tuple[bytes, int, int]]:
        """Return the sessions beside the object that began or were renewed since the last call."""
        return self.coordination.renewed()

    def renews(self, command: Sequence[bytes]) -> bool:
        """Return whether `command` only keeps a session alive: see `RenewalClassifier`."""
        return tuple(command[:2]) == (b"DO", b"RENEW")

    def expire(self, name: bytes, renewal: int) -> Command | None:
        """Return the command that ends a session if it was not renewed again."""
        words = self.coordination.expire(name, renewal)
        return words and [b"DO", *words]

    def digest(self) -> bytes:
        """Return 32 bytes that equal objects share."""
        digest = blake2b(digest_size=32)
        for chunk in (*self._beginning(), self.begin_with()):
            digest.update(chunk)
        return digest.digest()

    def snapshot(self) -> Iterator[bytes]:
        """Return the present object in chunks; some may be empty: see `Application`."""
        try:
            data = self.values.pack(self.object, MAX_INLINE_ENTRIES if self.copies else math.inf)
        except TooManyEntries:
            return chain(self._beginning(), run_in_fork(self.begin_with))
        except SerializationError:
            try:
                data = self.begin_with()  # names the attribute
            except SerializationError as error:  # as with a full disk: the log grows meanwhile
                raise OSError(str(error)) from error
        return chain(
            self._beginning(), (data[at : at + CHUNK] for at in range(0, len(data), CHUNK))
        )

    def _beginning(self) -> list[bytes]:
        """Return the chunks before the object itself."""
        beside = list(self.coordination.snapshot())
        head = _Head(self.level, self._shape, self.time_ms, self._number, len(beside))
        return [_encode_head(head), *beside]

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the object.  Raises DecodeError."""
        rest = iter(chunks)
        try:
            head = _decode_head(next(rest, b""))
            if max(head.level, head.shape) > self.supported_level:
                raise DecodeError(self._newer(max(head.level, head.shape)))
            self.coordination.restore(islice(rest, head.beside))
            with gc.paused():  # the collector would examine all objects again and again
                made = self.values.unpack(b"".join(rest))
        except (msgspec.MsgspecError, *UNREADABLE) as error:
            raise DecodeError(f"no {self.kind.__qualname__}: {error}") from error
        self.object, self.level, self._shape = made, head.level, head.shape
        self.time_ms, self._number = head.time_ms, head.number
