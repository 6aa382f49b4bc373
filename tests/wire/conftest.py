"""Imports the fixtures for comparing wire formats with redis-server."""

from redis_peer import peer, redis_server

__all__ = ["peer", "redis_server"]
