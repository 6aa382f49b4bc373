"""Search strategies over any state space, and the checks for deadlocks and liveness."""
