"""Replicated SQLite: the state machine, and the executor that runs SQL in the engine.

`machine` and `messages` are imported by the member.  All other modules need apsw, and run in the
engine.  `docs/adr/0010-the-log-holds-changed-pages.md` explains the design.
"""
