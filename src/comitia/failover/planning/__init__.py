"""The planner: it decides what a controller does next, without a clock, a socket or a disk.

It maintains one invariant.  While `Topology.protected` is true, every acknowledged write is part of
`Topology.floor`, or a member of the ack set has received it since that member last started.  A
failover therefore stops the whole ack set from acknowledging, asks each member what it has, and
promotes only a server that has applied all of that and the floor.
"""
