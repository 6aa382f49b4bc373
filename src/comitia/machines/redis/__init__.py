"""The Redis state machine: all data types, expiry, transactions, scripts and users.

`machine.py` executes batches, `keyspace.py` holds the keys, and `types` has the data structures.
`stored_machine.py` adds keys on disk.
`commands` implements the commands, in the form that `command_spec.py` defines.  `scripts` runs Lua,
and `rdb` reads and writes the format of DUMP and of saved files.

The reference for replies and errors is redis-server 7.0; some commands of later versions exist too.
"""

from comitia.machines.redis.commands import DATA
from comitia.machines.redis.machine import Redis, only_reads

__all__ = ["DATA", "Redis", "only_reads"]
