"""A node's interface for operators: its HTTP server, status, health, metrics and event log."""
