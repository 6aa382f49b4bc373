"""A node's data directory: the write-ahead log, snapshots, backups, and the disk's identity."""
