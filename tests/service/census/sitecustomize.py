"""Makes members, gateways and engines report their cyclic garbage, if this is on PYTHONPATH.

On SIGUSR2, a process writes the file `$CENSUS_DIRECTORY/PID`.  It describes all garbage since the
last report, even what a young collection has found: under load, that would have grown old.
With `$CENSUS_SKIPS_START`, reports are much faster, and ignore the objects older than the first.
"""

import gc
import json
import os
import signal
import threading
import weakref
from collections import Counter
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from types import (
    AsyncGeneratorType,
    CoroutineType,
    FrameType,
    FunctionType,
    GeneratorType,
    MethodType,
)

OWNED_BY_CLIENTS = {
    "comitia.service.connection.ClientConnection",
    "comitia.node.admin.asgi_rules.LimitedProtocol",
    "comitia.machines.locks.state.LockSession",
    "comitia.frontends.sql.stream.Stream",
}
"""The report counts the live instances of these classes."""
ONCE_PER_CLASS = "_get_class_mro_and_typevar_mappings"
"""This function of msgspec leaves a cycle when a kind of message first arrives."""


def name_of(value):
    if isinstance(value, FrameType):
        return f"frame of {value.f_code.co_qualname}"
    return (value if isinstance(value, FunctionType | MethodType) else type(value)).__qualname__


def cycles_in(garbage, limit=20):
    """Describe up to `limit` kinds of cycles, each by the names of its objects."""
    names = {id(each): name_of(each) for each in garbage}
    graph = {id(each): names.keys() & map(id, gc.get_referents(each)) for each in garbage}
    for _ in range(limit):
        try:
            TopologicalSorter(graph).prepare()
        except CycleError as error:
            cycle = [names[each] for each in reversed(error.args[1])]
        else:
            return
        yield " -> ".join(cycle)
        most_specific = max(cycle, key=len)
        graph = {each: graph[each] for each in graph if names[each] != most_specific}


class CollectedGenerators:
    """Notes the generators and coroutines that only the collector has freed.

    The collector closes them first.  That breaks their cycles, which never reach `gc.garbage`.
    """

    KINDS = frozenset({GeneratorType, CoroutineType, AsyncGeneratorType})

    def __init__(self):
        self.names, self._watched, self._thread = set(), {}, None

    def watch(self, phase, info):
        self._watched, self._thread = {}, None
        if phase == "start" and gc.get_debug():
            self._watched = {
                weakref.ref(each, self._note): each.__qualname__
                for generation in range(info["generation"] + 1)
                for each in gc.get_objects(generation)
                if type(each) in self.KINDS
            }
            self._thread = threading.get_ident()

    def _note(self, reference):
        if threading.get_ident() == self._thread:  # other threads end theirs in the usual way
            self.names.add(self._watched[reference])


def is_owned_by_clients(kind):
    return any(f"{base.__module__}.{base.__name__}" in OWNED_BY_CLIENTS for base in kind.__mro__)


def report(*_):
    gc.collect()
    is_first = not gc.get_debug()
    gc.set_debug(0)
    cycles = [each for each in cycles_in(gc.garbage) if ONCE_PER_CLASS not in each]
    cycles += [f"a cycle holds a call of {name}" for name in generators.names]
    generators.names.clear()
    gc.garbage.clear()
    gc.collect()
    if is_first and os.environ["CENSUS_SKIPS_START"]:
        freeze()
    kinds = Counter(map(type, gc.get_objects()))
    live = {kind.__name__: count for kind, count in kinds.items() if is_owned_by_clients(kind)}
    gc.set_debug(gc.DEBUG_SAVEALL)
    draft = Path(os.environ["CENSUS_DIRECTORY"], f"{os.getpid()}.new")
    draft.write_text(json.dumps({"cycles": cycles, "live": live}))
    draft.rename(draft.with_suffix(""))


generators = CollectedGenerators()
gc.callbacks.append(generators.watch)
freeze, gc.freeze = gc.freeze, lambda: None  # frozen garbage would go unnoticed
signal.signal(signal.SIGUSR2, report)
