"""Finds out whether replicas differ because their class is not deterministic, and in which method.

When signed results conflict, each replica replays its latest calls in two new processes, of which
one restarts from snapshots, and searches for the first call after which these differ.  It uses only
its own records, so a liar cannot make a deterministic class look guilty.
"""

from __future__ import annotations

import math
import os
import threading
from contextlib import closing

import msgspec

from comitia.bft.objects.calls import DETERMINISM_ADVICE
from comitia.bft.objects.environment import COMMON_SEED, SEED_VARIABLE
from comitia.bft.objects.history import Call, Step
from comitia.bft.objects.machine import BftObjectMachine, log
from comitia.bft.objects.program import Source
from comitia.bft.objects.replay import Replay
from comitia.embedded.replay_process import ReplayProcess
from comitia.kernel import Slot
from comitia.node.clocks import elapsed_ms
from comitia.protocols.pbft import PbftReplica

CHECKS = 32
"""Each pair of replays narrows the search by this factor."""
POLL_MS, REST_MS = 500, 60_000
"""The rest after a search keeps a liar from occupying the processors of correct replicas."""


class Diagnosis:
    """Starts a search in a thread when a replica sees a new conflict."""

    def __init__(self, machine: BftObjectMachine) -> None:
        self._machine = machine
        self._examined_slot = 0
        self._next_poll_ms = 0.0
        self.finding = ""
        """Names the method, once a search has found one."""

    def poll(self, replica: PbftReplica) -> None:
        """Begin a search if one is due."""
        if self.finding or elapsed_ms() < self._next_poll_ms:
            return
        self._next_poll_ms = elapsed_ms() + POLL_MS
        slot = _latest_conflict(replica)
        if slot > self._examined_slot and (steps := self._machine.history.steps()):
            self._examined_slot, self._next_poll_ms = slot, math.inf
            source = self._machine.code.program.source
            threading.Thread(target=self._search, args=(source, steps), daemon=True).start()

    def _search(self, source: Source, steps: list[Step]) -> None:
        try:
            call = first_differing_call(source, steps)
        except (OSError, msgspec.MsgspecError) as error:
            log.warning("replicas differ, and the replay of their calls failed", error=str(error))
        else:
            if call is not None:
                method = self._machine.kind.__name__ + call.command[0].decode()
                self.finding = (
                    f"{method} is not deterministic, so correct replicas differ and may look "
                    f"faulty: {DETERMINISM_ADVICE}"
                )
                log.error(self.finding)
        self._next_poll_ms = elapsed_ms() + REST_MS


def _latest_conflict(replica: PbftReplica) -> Slot:
    """Return the latest executed slot for which `replica` knows differing results, or 0."""
    own = {each.subject: each for each in replica.attestations.get(replica.id, ())}
    slots = [each.slot for each in replica.current_evidence if not each.repaired]
    for member in replica.others:
        for other in replica.attestations.get(member, ()):
            if other.subject in own and other.digest != own[other.subject].digest:
                slots.append(own[other.subject].slot)
    return max((slot for slot in slots if slot <= replica.executed.slot), default=0)


def first_differing_call(source: Source, steps: list[Step]) -> Call | None:
    """Return the first call that has different outcomes in two processes.  Raises OSError."""
    equal, suspect = 0, len(steps) - 1
    while True:
        stride = math.ceil((suspect - equal) / CHECKS)
        checks = [*range(equal, suspect, stride), suspect]
        first = _run(Replay(source, steps[: suspect + 1], checks, reloads=False))
        second = _run(Replay(source, steps[: suspect + 1], checks, reloads=True))
        if first == second or first[0] != second[0]:  # the latter: it differs only by chance
            return None
        place = next(index for index, each in enumerate(first) if each != second[index])
        equal, suspect = checks[place - 1], checks[place]
        if suspect == equal + 1:
            step = steps[suspect]
            return step if isinstance(step, Call) else None


def _run(replay: Replay) -> list[bytes]:
    seed = os.environ.get(SEED_VARIABLE, "")
    hash_seed = int(seed if seed.isdigit() else COMMON_SEED)
    with closing(ReplayProcess(Replay.__module__, hash_seed)) as process:
        return list(process.replay(replay))
