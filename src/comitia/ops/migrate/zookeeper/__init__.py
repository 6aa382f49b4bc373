"""Migration from and to ZooKeeper, through its data directory or a running ensemble."""
