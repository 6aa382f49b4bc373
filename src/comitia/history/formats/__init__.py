"""Parsers for history files: JSON, EDN, Jepsen's logs and CSV."""
