"""The `Store` of `comitia.machines.store`, on RocksDB; it needs the extra `comitia[store]`.

`disk.py` manages the working directories, `checkpoints.py` copies them, and `space.py` watches
their disk.  `store.py` keeps a slow disk from silencing the member, and `database.py` is the only
module that calls `rocksdict`.
"""
