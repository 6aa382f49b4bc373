"""Coordination of programs: locks, semaphores, leadership, barriers, a registry, counters.

A program opens a *session* and keeps it alive by renewing it; its claims end with the session.  In
a session it makes *claims* on *places*, which have names:

| claim | on a place | its number comes |
|---|---|---|
| HOLD  | of so many holders: 1 for a lock, 0 for any number | when there is room, in order |
| MEET  | a barrier of so many parties | when all have come, the same for all |
| WATCH | of any kind | at once, and a new one whenever its holders change |

Numbers are given once and only grow, whatever the place: the number of a lock is its fencing token.

**No clock decides who holds what.**  Members and other observers detect by their own clocks that a
session was not renewed within its time to live, and send `EXPIRE session renewal`.  That has no
effect if a later renewal is in the log.

`state.py` holds the rules, and `machine.py` offers them as a machine with commands.
"""

from comitia.machines.locks.machine import LockMachine

__all__ = ["LockMachine"]
