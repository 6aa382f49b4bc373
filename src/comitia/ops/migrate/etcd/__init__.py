"""Migration from and to etcd, through its snapshot files."""
