"""CouchDB's state machine, and the code that keeps its documents in one SQLite file.

Only `machine` and `messages` are imported by the member; the other modules run in the engine.
"""
