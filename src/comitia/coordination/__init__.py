"""`comitia.connect(url)`: locks with fencing tokens, leadership and related tools, for programs.

A program has a `Session` (`session.py`) and holds locks by its `Block`s (`locks.py`).  Both serve
threads and asyncio alike (`sync_async.py`), since a separate loop sends all requests to the servers
(`runtime.py`, `loop_thread.py`).  `lease.py` knows when a lock is lost, `shutdown.py` when the
process ends.  `urls.py` and `endpoints.py` read URLs.  Behind the session stands a `Backend`
(`backends/interface.py`):

| file | where locks are kept |
|---|---|
| `backends/cluster.py` | a Comitia cluster; or, by `backends/embedded.py`, the one of an object of
this program |
| `backends/redlock.py` | independent Redis masters, as Redis' page on distributed locks says |
| `backends/queue_locks.py` | ZooKeeper (`backends/zookeeper.py`) and etcd (`backends/etcd.py`) |
"""
