"""An ordinary Python class, replicated inside the program that uses it.

`lifecycle.py` has `comitia.open`, and `decorators.py` marks the methods to replicate.  Users hold a
proxy (`proxy.py`), whose calls go to a cluster member in a background thread (`member.py`), or
through `ipc/` if another process runs that member.  `machine.py` applies the log to the object.

Programs import the public names from `comitia`, which loads these modules on demand.
"""
