"""The SQL front end: replicated SQLite for `comitia.sqlite`, libSQL's clients and rqlite's.

Every protocol ends in a `stream.Stream`, which stands for one SQLite connection.
"""
