"""A deterministic simulator: runs real node classes in virtual time, with fault injection.

The seed determines the whole run.  `run.simulate` runs one seed of a protocol.  Read `cluster.py`
(what can happen to a cluster), then `simulation.py` (when it happens), then `faults/injector.py`
(the faults).
"""
