"""State machines: the pure, deterministic part that is replicated.  Read `state_machine.py`
first."""
