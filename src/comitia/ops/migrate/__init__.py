"""Moves data between a cluster and Redis, etcd, ZooKeeper or SQLite, and imports CouchDB's."""
