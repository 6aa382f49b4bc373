"""RESP, the protocol of Redis."""
