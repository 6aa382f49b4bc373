"""The files of a node: a write-ahead log, snapshots, and identity papers."""
