"""How a member's writes reach the log: group commit with early lock release.

A member *claims* a database in the log (`claim.py`).  During its *tenure* (`tenure.py`), its
writers take a local lock one after the other (`writer.py`).  Each passes that lock on as soon as
SQLite has committed, and gets its answer when the log has decided.  Other members forward their
single writes to the holder (`forwarding.py`), and claim the database for their transactions.
"""
