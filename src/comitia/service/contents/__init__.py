"""Members compare the contents of their services, and the odd one out repairs itself.

1. The leader puts a *marker* into the log (`messages.py`).  At that slot, every member takes a view
   of each state machine, and hashes it in the background (`hashing.py`).
2. The members exchange these digests as *votes* (`comparison.py`), and each counts them by itself
   (`tally.py`).  The leader's vote counts like any other.
3. If they differ, a second marker asks for the keys of one part that differs.
4. A member that a quorum has outvoted, or that finds damage by itself, stops answering for that
   service and fetches a snapshot (`repair.py`).  Its donor sends only one that a quorum has
   confirmed, or the only copy that is left (`donor.py`).  A later comparison may acquit it instead.

State machines are deterministic.  So if a quorum agrees with a member at some slot, then any
earlier snapshot of that member leads to the agreed state: a comparison confirms the snapshots
before it, and need not have their slot.

`check.py` connects these parts to a member.
"""
