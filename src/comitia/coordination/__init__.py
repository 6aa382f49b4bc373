"""`comitia.connect(url)`: distributed locks with fencing tokens, elections and related tools.

A program opens a `LockSession` (`session.py`), which returns `DistributedLock` objects
(`locks.py`).  Threads and asyncio can use both (`sync_async.py`), because an event loop in a
background thread sends all requests (`session_runtime.py`, `loop_thread.py`).  `lease_timer.py`
decides when a lock is lost, and `shutdown.py` releases locks when the process exits.
`connect_by_url.py` and `url_parser.py` parse URLs.  `backends/` has a client for each kind of
server that can store locks.
"""
