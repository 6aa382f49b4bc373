"""The load generator's connections, one kind for each client protocol.

Drivers do as little work per request as they can, so that a benchmark measures the servers: they
encode requests in advance, and parse a reply only far enough to find its end and any error.
"""
