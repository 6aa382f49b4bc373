"""Detects members whose objects have diverged, and repairs them.

A member regularly writes COMPARE into the log.  At that entry each member serializes its object,
and starts recording the commands that follow.  The leader then collects the digests.  If they
differ, a member with the most common digest writes its serialized object into the log, in parts.
At the last part every member adopts that object and replays the recorded commands on it.

    COMPARE
    OBJECT number index count part   `number` is that of the COMPARE

Older versions ignore these commands; nothing is compared while a member runs such a version.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

import msgspec

from comitia.embedded.decorators import CommandMethod
from comitia.embedded.serialization import UNREADABLE
from comitia.machines.state_machine import Command
from comitia.node.application_interface import HostAPI
from comitia.service.backend import ignore_replies
from comitia.service.replicated import ReplicatedService
from comitia.system.logging import Logger

if TYPE_CHECKING:
    from comitia.embedded.machine import ObjectMachine

COMPARE, OBJECT = b"COMPARE", b"OBJECT"
INTERVAL_S = 60.0
PAUSE_FACTOR = 200
"""The next comparison is postponed by this multiple of the time spent on the object's digest."""
SETTLE_S = 0.5
"""The delay before each request for digests, so that the others can reach the COMPARE entry."""
TRIES = 10
PART_BYTES = 1 << 20
MAX_REPAIR_BYTES = 64 << 20
"""A larger object is compared, but not written into the log."""
MAX_REPLAY_COMMANDS = 10_000
MAX_REPLAY_BYTES = 16 << 20
"""A comparison is abandoned if more commands, or more bytes of them, follow its COMPARE."""

log = Logger("comitia.embedded")

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, int, bytes]).decode


class Checkpoint:
    """The replicated object as it was at one log entry, kept to detect and repair divergence.

    Members compare the digests of their checkpoints.  The commands applied since that entry are
    recorded too, so that they can be replayed after a repair.
    """

    def __init__(self, number: int, pieces: Iterator[bytes]) -> None:
        """Start a checkpoint: a serialized copy of the replicated object, to compare with others.

        `number` is the sequence number of the COMPARE log command that asked for the checkpoint.
        `pieces` yields the serialized object in chunks; an empty chunk means that the next one is
        not ready yet.
        """
        self.number, self._pieces = number, pieces
        self._digest = blake2b(digest_size=16)
        self.kept: list[bytes] = []
        """The pieces of the serialized object; none if it exceeds `MAX_REPAIR_BYTES`."""
        self.digest = b""
        """The digest of the serialized object; empty until all pieces have been read."""
        self.since: list[tuple[CommandMethod[..., Any], Command, int, int]] = []
        """Each command applied since the checkpoint: its method, words, time and number."""
        self._size = self._length = 0
        self.parts: dict[int, bytes] = {}
        """The parts of the replacement object that have arrived, by index."""

    def read_pieces(self) -> None:
        """Consume the available chunks of the serialized object, without waiting for more.

        After the last chunk, `digest` is set.  Raises OSError if the forked child that serializes
        the object has died.
        """
        while not self.digest:
            if (piece := next(self._pieces, None)) is None:
                if self._length:
                    self.digest = self._digest.digest()
                return
            if not piece:
                return
            self._digest.update(piece)
            self._length += len(piece)
            self.kept.append(piece)
            if self._length > MAX_REPAIR_BYTES:
                self.kept.clear()

    def record(
        self, method: CommandMethod[..., Any], command: Command, time_ms: int, number: int
    ) -> Checkpoint | None:
        """Record a command that was applied after this checkpoint was taken.

        If diverged replicas are later reset to the checkpoint, they replay the recorded commands.
        Return `self`, or None if the recorded commands have become too many or too large to keep.
        """
        self.since.append((method, command, time_ms, number))
        self._size += sum(map(len, command))
        fits = len(self.since) <= MAX_REPLAY_COMMANDS and self._size <= MAX_REPLAY_BYTES
        return self if fits else None


class DivergenceCheck:
    """Periodically checks that all members hold the same replicated object.

    Each member computes a digest of its object at the same log entry.  The leader collects and
    compares the digests, and starts a repair if they differ.
    """

    def __init__(self, machine: ObjectMachine, service: ReplicatedService) -> None:
        self._machine, self._service = machine, service
        self._due_s = time.monotonic() + INTERVAL_S
        self._last: Checkpoint | None = None
        self._applied = 0  # at the last comparison
        self._finished = True  # whether that comparison is finished
        self._ask_s, self._tries = 0.0, 0

    def tick(self, host: HostAPI) -> None:
        """Advance the periodic check that all members hold the same replicated object.

        The member calls this about twice a second.  It does nothing if no work is due.
        """
        machine, checkpoint, now_s = self._machine, self._machine.checkpoint, time.monotonic()
        queries = machine.mutation_check
        assert queries is not None
        if len(host.view.voters) < 2:
            return
        if checkpoint is not None and checkpoint is not self._last:
            self._last, self._finished, self._applied = checkpoint, False, host.applied
            self._ask_s, self._tries = now_s + SETTLE_S, TRIES
            self._due_s = now_s + INTERVAL_S
            queries.used = False
        if checkpoint is not None and not checkpoint.digest:
            try:
                checkpoint.read_pieces()
            except OSError as error:  # the child that serialized the object was killed
                log.debug("the object is not compared", reason=str(error))
            self._due_s += PAUSE_FACTOR * (time.monotonic() - now_s)
        if (
            now_s > self._due_s and (queries.used or host.applied > self._applied)
        ) or queries.found:
            queries.found, self._due_s = False, now_s + INTERVAL_S
            self._service.write([[COMPARE]], 1, ignore_replies)
        elif checkpoint and checkpoint.digest and not self._finished and now_s > self._ask_s:
            self._ask_s = now_s + SETTLE_S
            self._tries -= 1
            self._finished = self._tries == 0
            if host.view.leader == host.id:
                question = _encode([COMPARE, b"%d" % checkpoint.number])
                self._service.peer_queries.ask(
                    question, partial(self._on_digests, host, checkpoint)
                )

    def answer(self, host: HostAPI, question: list[bytes]) -> bytes:
        """Answer the leader's divergence check with this member's ID and the digest of its object.

        The encoded answer also has the number of the checkpoint at which the digest was taken.  The
        leader's `question` may name this member as having the correct object.  This member then
        also writes its object into the log, for diverged members to adopt.
        """
        checkpoint = self._machine.checkpoint
        if checkpoint is None or b"%d" % checkpoint.number != question[1]:
            return _encode((host.id, 0, b""))
        if len(question) > 2 and question[2] == b"%d" % host.id:
            self._repair(checkpoint)
        return _encode((host.id, checkpoint.number, checkpoint.digest))

    def _on_digests(self, host: HostAPI, checkpoint: Checkpoint, answers: list[bytes]) -> None:
        others = {*host.view.voters, *host.view.learners} - {host.id}
        replies = [_decode(answer) for answer in answers if answer]
        ready = [id for id, number, digest in replies if number == checkpoint.number and digest]
        if self._machine.checkpoint is not checkpoint or self._finished:
            return
        if len(answers) != len(replies) or not others <= set(ready):
            return  # some members lag behind, or run an older version
        self._finished = True
        digests = {host.id: checkpoint.digest} | {id: digest for id, _, digest in replies}
        ((most, _),) = Counter(digests.values()).most_common(1)
        if len(set(digests.values())) == 1:
            return
        source = min(id for id, digest in digests.items() if digest == most)
        differing = ", ".join(f"n{id}" for id, digest in sorted(digests.items()) if digest != most)
        log.error(
            f"the object of {differing} differs from that of n{source}: a query changed it, or a "
            f"command did not do the same everywhere; all go on with that of n{source}"
        )
        if source == host.id:
            self._repair(checkpoint)
        else:
            question = [COMPARE, b"%d" % checkpoint.number, b"%d" % source]
            self._service.peer_queries.ask(_encode(question), lambda answers: None)

    def _repair(self, checkpoint: Checkpoint) -> None:
        """Repair diverged members: propose this member's serialized object for all to adopt.

        The object is taken from `checkpoint`, and is split over several log entries.
        """
        data = b"".join(checkpoint.kept)
        if not data:
            log.error("it is too large for that: end one of the members, and replace it")
            return
        parts = [data[at : at + PART_BYTES] for at in range(0, len(data), PART_BYTES)]
        for index, part in enumerate(parts):
            words = [OBJECT, b"%d" % checkpoint.number, b"%d" % index, b"%d" % len(parts), part]
            self._service.write([words], len(part) + 100, ignore_replies)


def apply_part(machine: ObjectMachine, command: Command, replay: Callable[..., None]) -> None:
    """Apply one OBJECT log command, as part of repairing members whose objects have diverged.

    Each such command carries a chunk of the correct object.  Once all chunks have arrived, that
    object replaces the one in `machine`.  The new object is the state as of the last checkpoint.
    To bring it up to date, `replay` is called for each command that was applied after the
    checkpoint.
    """
    checkpoint, (_, number, index, count, part) = machine.checkpoint, command
    if checkpoint is None or checkpoint.number != int(number):
        return
    checkpoint.parts[int(index)] = part
    if len(checkpoint.parts) < int(count):
        return
    machine.checkpoint = None
    try:
        made = machine.serializer.unpack(b"".join(checkpoint.parts[at] for at in range(int(count))))
    except UNREADABLE as error:
        log.error("the object of another member cannot be read", reason=str(error))
        return
    before, machine.object = machine.object, made
    for recorded in checkpoint.since:
        replay(*recorded)
    if machine.mutation_check is not None and machine.compares:
        pack = partial(machine.serializer.pack, by_value=True)
        if pack(before) != pack(machine.object):
            machine.mutation_check.find_culprits()
