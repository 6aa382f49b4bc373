"""Simulates whole servers and their clients in virtual time: `comitia sim --cluster`.

`comitia.sim` simulates only the consensus protocols.  Here the members are the ones that `comitia
serve` runs, with their storage, peer connections, leases and front ends; the simulator replaces
only what lies behind `comitia.system.seams`.  One seed gives one run.

- `world`, `process`, `threads`, `network` and `disk` stand in for the operating system.
- `cluster` runs members there, and `faults` breaks them.
- `plan` draws a run from a seed, and `run` executes it with the workloads of `comitia.torture`,
  in a `run_directory`.
- `invariants` checks what clients cannot see, and `counterexample` shrinks and explains a failure.
"""
