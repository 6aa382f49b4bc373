"""The formats of ZooKeeper: its frames, SASL, and its data files."""
