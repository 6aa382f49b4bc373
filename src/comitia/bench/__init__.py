"""Benchmarks of running clusters: `comitia bench`, and the scripts in benchmarks/.

`load` is the load generator, with a driver for each client protocol in `drivers`.  `outage`
measures failover, `comparison` runs both on each consensus protocol, and `launchers` starts etcd,
ZooKeeper and redis-server for comparisons.
"""
