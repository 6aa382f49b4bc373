"""Gives users' code virtual clocks and seeded random numbers, in the forked process of a run.

Members use `comitia.system.seams`.  Applications and their libraries know nothing of those, so this
module replaces the standard library's functions, also where a module has imported one by name.
"""

from __future__ import annotations

import os
import random
import sys
import time
from collections.abc import Callable
from types import ModuleType
from typing import Any

from comitia.cluster_sim.world import World

REAL_WAITS = ("threading", "queue", "subprocess")
"""These modules time the waits of real threads, during which virtual time stands still."""


class Replacement:
    """Stands in for a built-in function.  Like that, it does not become a method in a class."""

    def __init__(self, world: World, real: Callable[..., Any], virtual: Callable[..., Any]) -> None:
        self._world, self._real, self._virtual = world, real, virtual
        self.__name__ = real.__name__

    def __call__(self, *arguments: Any) -> Any:
        return (self._virtual if self._world.runs_user_code else self._real)(*arguments)


def replace_clocks_and_randomness(world: World) -> None:
    """Let `time`, `random`, `secrets` and `uuid.uuid4` obey `world`, until this process ends."""

    def clock_s(clock: int) -> float:
        return world.wall_s() if clock == time.CLOCK_REALTIME else world.since_boot_s()

    def in_ns(clock: Callable[..., float]) -> Callable[..., int]:
        return lambda *arguments: int(clock(*arguments) * 1e9)

    clocks: dict[str, Callable[..., float]] = {
        "time": world.wall_s,
        "monotonic": world.since_boot_s,
        "perf_counter": world.since_boot_s,
        "clock_gettime": clock_s,
    }
    virtual: dict[Any, Callable[..., Any]] = {
        time.sleep: world.sleep,
        os.urandom: lambda size: world.running.machine.rng.randbytes(size),
    }
    for name, clock in clocks.items():
        virtual |= {getattr(time, name): clock, getattr(time, f"{name}_ns"): in_ns(clock)}
    replacements = {id(real): Replacement(world, real, each) for real, each in virtual.items()}
    for module_name, module in [*sys.modules.items()]:
        if type(module) is ModuleType and module_name not in REAL_WAITS:
            names = vars(module)
            for name in [name for name, value in names.items() if id(value) in replacements]:
                names[name] = replacements[id(names[name])]
    random.seed(f"{world.seed} random")
