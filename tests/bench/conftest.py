"""Imports the shared Redis fixtures for the tests of `comitia bench`."""

from redis_fixtures import connect, peer, port, redis_server, stage

__all__ = ["connect", "peer", "port", "redis_server", "stage"]
