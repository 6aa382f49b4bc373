"""Certificates and keys, and the listener that accepts TLS connections."""
