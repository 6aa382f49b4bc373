"""Imports data from Redis, etcd and ZooKeeper, compares it with its source, and exports it."""
