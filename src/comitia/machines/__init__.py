"""The replicated state machines, which are pure and deterministic.  Read `state_machine` first."""
