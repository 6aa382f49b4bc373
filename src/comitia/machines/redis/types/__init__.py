"""The data structures behind Redis' value types."""
