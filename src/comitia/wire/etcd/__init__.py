"""The formats of etcd: its protobuf messages and its snapshot files."""
