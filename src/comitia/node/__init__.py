"""Runs nodes on a real network: host, links, write-ahead log, snapshots, membership, metrics."""
