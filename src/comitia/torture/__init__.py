"""Tests a real cluster under injected faults, in the manner of Jepsen: `comitia torture`.

`faults` injects the faults, `clients` has the workloads with their checks, and `runner` runs both
and reports.  A package for each service has its workloads.  Those for ZooKeeper and etcd share no
code with the front ends, so that the same protocol bug on both sides cannot hide itself.  They also
run against real ZooKeeper and etcd servers.
"""
