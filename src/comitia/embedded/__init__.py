"""An ordinary Python class, replicated inside the program that uses it.

`lifecycle.py` is the entry point; `decorators.py` marks the methods of a class, `proxy.py` is the
object that users hold, `member.py` runs the node in a separate thread, `machine.py` applies the log
to the object.

Programs import the names from `comitia`, which imports a module here when it is needed.
"""
