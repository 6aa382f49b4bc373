"""One seed, one run: the node classes of a real network, under virtual time and every fault.

`simulate` runs one seed of a protocol; read `cluster.py` (what may happen to a cluster), then
`simulation.py` (when it happens, decided by the seed), then `faults/injector.py` (the faults).
"""
