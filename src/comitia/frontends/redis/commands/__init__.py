"""The Redis commands that a member answers itself, without the state machine."""
