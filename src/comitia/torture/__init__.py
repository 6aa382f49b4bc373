"""Tests a real cluster under injected faults, in the manner of Jepsen: `comitia torture`.

`faults` injects the faults, `clients` has the workloads with their checks, and `campaign` runs both
and reports.  The packages `zookeeper` and `etcd` have the workloads for those front ends.  They
share no code with the front ends, so a misreading of a protocol cannot cancel out, and they also
run against the original servers.
"""
