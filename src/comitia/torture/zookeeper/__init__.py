"""Clients of the ZooKeeper front door: `session` speaks the protocol, `clients` ask and judge."""
