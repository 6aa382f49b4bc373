"""Imports the fixtures for comparing state machines with redis-server."""

from redis_peer import peer, redis_server

__all__ = ["peer", "redis_server"]
