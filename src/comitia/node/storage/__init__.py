"""A node's data directory: the write-ahead log, snapshots, and the disk's identity."""
