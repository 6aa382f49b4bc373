"""Random faults of the machines on which applications run.

A program is most vulnerable between a decision and the arrival of the request that carries it out.
That moment lasts microseconds, so most faults wait until their victim is about to send something.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from random import Random

from comitia.cluster_sim.application import Application
from comitia.cluster_sim.injection import Fault

PREFIX = "app-"
"""Tells the faults of applications from those of members, in a plan."""
APPLICATION_FAULTS = ("pause", "isolation", "crash", "power-loss", "reset")
AIMED = 0.8
"""This share of the faults waits for one of the victim's next `SENDS`, for at most `AIM_S`."""
SENDS, AIM_S = 4, 2.0


def draw_application_faults(seed: int, kinds: Sequence[str], seconds: float) -> list[Fault]:
    """Return faults that begin during `seconds`; some last longer than that."""
    rng, faults = Random(f"{seed} application faults"), []
    for _ in range(max(1, round(seconds * rng.uniform(0.3, 0.8))) if kinds else 0):
        kind, at_s = rng.choice(kinds), rng.uniform(0, seconds)
        lasts_s = 0 if kind == "reset" else seconds * rng.uniform(0, 1.5)
        faults.append(Fault(round(at_s, 3), PREFIX + kind, round(lasts_s, 3), rng.getrandbits(32)))
    return faults


async def inject_into_application(applications: Sequence[Application], fault: Fault) -> None:
    """Let `fault` strike one of the running `applications`, and wait until it is over."""
    rng, kind = Random(fault.seed), fault.kind.removeprefix(PREFIX)
    if not (running := [each for each in applications if each.running]):
        return
    victim, struck = rng.choice(running), asyncio.Event()
    process, sends = victim.machine.process, rng.randint(1, SENDS)
    assert process is not None

    def strike(moment: str = "") -> None:
        process.before_send.remove(count_send)
        struck.set()
        if not victim.running:
            return
        process.world.note("fault", f"{kind} of {victim.name} for {fault.lasts_s:.1f} s{moment}")
        if kind == "pause":
            victim.pause(fault.lasts_s)
        elif kind == "isolation":
            lasting.enter_context(victim.isolate())
        elif kind == "reset":
            victim.disconnect()
        else:
            victim.crash(fault.lasts_s, power=kind == "power-loss")

    def count_send(data: bytes) -> None:
        nonlocal sends
        sends -= 1
        if sends == 0:
            strike(f", as it sends {data[:60]!r}")

    with contextlib.ExitStack() as lasting:
        process.before_send.append(count_send)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(AIM_S if rng.random() < AIMED else 0):
                await struck.wait()
        if not struck.is_set():
            strike()
        await asyncio.sleep(fault.lasts_s)
