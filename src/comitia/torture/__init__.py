"""A real cluster under every fault, and clients that detect lost writes: `comitia torture`.

`faults` breaks things, `clients` ask and judge, `campaign` runs both and examines the result.  The
folders `zookeeper` and `etcd` hold the clients of those front doors.  They share no code with the
doors, so a misreading of a protocol cannot cancel out, and they also run against the originals.
"""
