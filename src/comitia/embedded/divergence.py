"""Members regularly compare their objects, and agree on one when these differ.

The leader writes COMPARE into the log.  At this entry each member saves its object as bytes, and
notes the commands that follow.  A moment later the leader asks the others for digests.  If they
differ, a member with the most common object writes that object into the log, in parts.  With the
last part every member takes it over, and executes the later commands once more.

    COMPARE
    OBJECT number index count part   `number` is that of the COMPARE

Released versions ignore these commands; where a member runs one, nothing is compared.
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
from comitia.node.application import HostAPI
from comitia.service.backend import ignore_replies
from comitia.service.replicated import ReplicatedService
from comitia.system.logging import Logger

if TYPE_CHECKING:
    from comitia.embedded.machine import ObjectMachine

COMPARE, OBJECT = b"COMPARE", b"OBJECT"
INTERVAL_S = 60.0
PAUSE_FACTOR = 200
"""After an object that took some time to save, comparisons pause for this many times as long."""
SETTLE_S = 0.5
"""How long the others may take to reach the same place in the log, before each question."""
TRIES = 10
PART_BYTES = 1 << 20
MAX_REPAIR_BYTES = 64 << 20
"""A larger object is compared, but not written into the log."""
MAX_REPLAY_COMMANDS = 10_000
MAX_REPLAY_BYTES = 16 << 20
"""With more commands since then, the comparison is abandoned."""

log = Logger("comitia.embedded")

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, int, bytes]).decode


class Checkpoint:
    """An object as it was at a COMPARE."""

    def __init__(self, number: int, pieces: Iterator[bytes]) -> None:
        """`pieces` are the parts of the saved object; an empty one means: not ready yet."""
        self.number, self._pieces = number, pieces
        self._digest = blake2b(digest_size=16)
        self.kept: list[bytes] = []
        """The saved object, unless it is too large."""
        self.digest = b""
        """A digest that equal objects share, once it is known."""
        self.since: list[tuple[CommandMethod[..., Any], Command, int, int]] = []
        """The commands executed since then: the method, the call, the time, and the number."""
        self._size = self._length = 0
        self.parts: dict[int, bytes] = {}
        """The parts received of the object to continue with."""

    def look(self) -> None:
        """Read the finished pieces of the object.  Raises OSError."""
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

    def noted(
        self, mark: CommandMethod[..., Any], command: Command, time_ms: int, number: int
    ) -> Checkpoint | None:
        """Note an executed command; return None if there are too many."""
        self.since.append((mark, command, time_ms, number))
        self._size += sum(map(len, command))
        return (
            self
            if len(self.since) <= MAX_REPLAY_COMMANDS and self._size <= MAX_REPLAY_BYTES
            else None
        )


class DivergenceCheck:
    """A member's part in comparisons."""

    def __init__(self, machine: ObjectMachine, service: ReplicatedService) -> None:
        self._machine, self._service = machine, service
        self._due_s = time.monotonic() + INTERVAL_S
        self._last: Checkpoint | None = None
        self._applied = 0  # at the last comparison
        self._over = True  # whether it was dealt with
        self._ask_s, self._tries = 0.0, 0

    def look(self, host: HostAPI) -> None:
        """Do the work that is due; called about twice a second."""
        machine, moment, now_s = self._machine, self._machine.moment, time.monotonic()
        guard = machine.guard
        assert guard is not None
        if len(host.view.voters) < 2:
            return
        if moment is not None and moment is not self._last:
            self._last, self._over, self._applied = moment, False, host.applied
            self._ask_s, self._tries = now_s + SETTLE_S, TRIES
            self._due_s = now_s + INTERVAL_S
            guard.used = False
        if moment is not None and not moment.digest:
            try:
                moment.look()
            except OSError as error:  # the process copy that saved the object was killed
                log.debug("the object is not compared", reason=str(error))
            self._due_s += PAUSE_FACTOR * (time.monotonic() - now_s)
        if (now_s > self._due_s and (guard.used or host.applied > self._applied)) or guard.found:
            guard.found, self._due_s = False, now_s + INTERVAL_S
            self._service.write([[COMPARE]], 1, ignore_replies)
        elif moment and moment.digest and not self._over and now_s > self._ask_s:
            self._ask_s = now_s + SETTLE_S
            self._tries -= 1
            self._over = self._tries == 0
            if host.view.leader == host.id:
                question = _encode([COMPARE, b"%d" % moment.number])
                self._service.peer_queries.ask(question, partial(self._told, host, moment))

    def answer(self, host: HostAPI, question: list[bytes]) -> bytes:
        """Answer another member: send the digest, or begin to write the object into the log."""
        moment = self._machine.moment
        if moment is None or b"%d" % moment.number != question[1]:
            return _encode((host.id, 0, b""))
        if len(question) > 2 and question[2] == b"%d" % host.id:
            self._write(moment)
        return _encode((host.id, moment.number, moment.digest))

    def _told(self, host: HostAPI, moment: Checkpoint, answers: list[bytes]) -> None:
        others = {*host.view.voters, *host.view.learners} - {host.id}
        told = [_decode(answer) for answer in answers if answer]
        ready = [id for id, number, digest in told if number == moment.number and digest]
        if self._machine.moment is not moment or self._over:
            return
        if len(answers) != len(told) or not others <= set(ready):
            return  # some members are not that far yet, or run a released version
        self._over = True
        digests = {host.id: moment.digest} | {id: digest for id, _, digest in told}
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
            self._write(moment)
        else:
            question = [COMPARE, b"%d" % moment.number, b"%d" % source]
            self._service.peer_queries.ask(_encode(question), lambda answers: None)

    def _write(self, moment: Checkpoint) -> None:
        """Let all members continue with this one's object."""
        data = b"".join(moment.kept)
        if not data:
            log.error("it is too large for that: end one of the members, and replace it")
            return
        parts = [data[at : at + PART_BYTES] for at in range(0, len(data), PART_BYTES)]
        for index, part in enumerate(parts):
            words = [OBJECT, b"%d" % moment.number, b"%d" % index, b"%d" % len(parts), part]
            self._service.write([words], len(part) + 100, ignore_replies)


def apply_part(machine: ObjectMachine, command: Command, again: Callable[..., None]) -> None:
    """Receive a part of the object to continue with; with the last part, take the object over.

    `again` repeats the commands executed since then.
    """
    moment, (_, number, index, count, part) = machine.moment, command
    if moment is None or moment.number != int(number):
        return
    moment.parts[int(index)] = part
    if len(moment.parts) < int(count):
        return
    machine.moment = None
    try:
        made = machine.values.unpack(b"".join(moment.parts[at] for at in range(int(count))))
    except UNREADABLE as error:
        log.error("the object of another member cannot be read", reason=str(error))
        return
    before, machine.object = machine.object, made
    for noted in moment.since:
        again(*noted)
    if machine.guard is not None and machine.compares:
        pack = partial(machine.values.pack, by_value=True)
        if pack(before) != pack(machine.object):
            machine.guard.accuse()
