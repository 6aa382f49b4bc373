"""Fixtures of this directory."""

from redis_fixtures import connect, peer, port, redis_server, stage

__all__ = ["connect", "peer", "port", "redis_server", "stage"]
