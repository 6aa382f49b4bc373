"""A process that replays calls for `diagnosis.py`: it reads a `Replay`, and writes digests."""

from __future__ import annotations

import os
import signal

import msgspec

from comitia.bft.messages import digest, encode
from comitia.bft.objects.code import CodeStore
from comitia.bft.objects.history import Restore, Step
from comitia.bft.objects.machine import BftObjectMachine
from comitia.bft.objects.program import Program, Source
from comitia.embedded.replay_process import answer_replays

TIMEOUT_S = 300


class Replay(msgspec.Struct):
    """The work of one process."""

    source: Source
    steps: list[Step]
    checks: list[int]
    """The indexes of the steps after which to report a digest of all outcomes so far."""
    reloads: bool
    """Whether to load the object from a snapshot at each check, as a restarted replica does."""


def digests_of(replay: Replay) -> list[bytes]:
    """Execute `replay`, and return a digest for each of its checks."""
    machine = BftObjectMachine(CodeStore(Program(replay.source)))
    outcomes, digests = b"", []
    for index, step in enumerate(replay.steps):
        if isinstance(step, Restore):
            outcomes = digest(outcomes + machine.digest())
            machine.restore(step.chunks)
        else:
            machine.begin_request()
            replies = machine.apply([step.command], step.time_ms, step.origin)
            outcomes = digest(outcomes + encode(replies))
        if index in replay.checks:
            chunks = list(machine.snapshot_without_fork())
            digests.append(digest(b"".join([outcomes, *chunks])))
            if replay.reloads:
                machine.restore(chunks)
    return digests


if __name__ == "__main__":
    os.nice(10)
    signal.alarm(TIMEOUT_S)  # ends the process even if its replica was killed
    answer_replays(digests_of, Replay)
