"""The ZooKeeper workload: registers, counters, locks and elections."""
