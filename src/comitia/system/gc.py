"""The garbage collector in a process that only runs a node.

A full collection examines every object that refers to others: 200 ms for 300,000 lists of a
database, while clients and peers wait; a silence of 300 ms can cost a leader its office.  It would
find nothing, because no state has cycles, nor has a closed connection.  So the young generations
are collected, as in any program, but never all.

Python 3.14.0 to 3.14.4 ignore the threshold, and collect old objects a little at a time.  Builds
without the GIL have one generation, which excludes the objects that were put aside.

If a node runs inside another program, the program's collector stays unchanged.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

NEVER = 1 << 30
"""The number of middle collections before there would be a full one."""


@contextmanager
def paused() -> Iterator[None]:
    """Pause Python's garbage collector while many lasting objects are made, as by imports."""
    enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if enabled:
            gc.enable()


def disable_full_collections() -> None:
    """Collect only young objects from this moment."""
    young, middle, _ = gc.get_threshold()
    gc.set_threshold(young, middle, NEVER)


def freeze() -> None:
    """The present objects will stay: exclude them from all collections."""
    gc.collect(1)
    gc.freeze()


def unfreeze() -> None:
    """The node has ended, and another one begins in this process: free all objects of the first."""
    gc.unfreeze()
    gc.collect()
