"""The `Store` of `comitia.machines.store`, on RocksDB; it needs the extra `store`.

RocksDB runs in a child process: `process.py` starts it, `child.py` is its main program, and
`database.py` is the only module that calls `rocksdict`.  In the member, `store.py` keeps a slow
disk from silencing it, `disk.py` manages the working directories, `checkpoints.py` copies them,
and `space.py` decides when to compact them.
"""
