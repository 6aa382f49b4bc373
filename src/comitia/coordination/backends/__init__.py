"""The servers that can keep a session's locks, one module for each kind."""
