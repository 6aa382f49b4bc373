"""A Redis database, replicated: strings, keys, deadlines, counters and transactions.

`keyspace.py` stores the keys, and `command_spec.py` declares commands; each of `strings.py`,
`counters.py`, `keys.py` and `expiry.py` is a table of declarations.  The reference for replies and
errors is redis-server 7.0.  `scripts` runs Lua.

**Left out**, so far: LCS.
"""

from comitia.machines.redis.commands import DATA
from comitia.machines.redis.machine import Redis, only_reads

__all__ = ["DATA", "Redis", "only_reads"]
