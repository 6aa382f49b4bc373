"""The state of one simulated client."""

from __future__ import annotations

from comitia.sim.workload import Op


class SimulatedClient:
    """A client with at most one operation in flight, which it retries until it is answered."""

    __slots__ = ("attempt", "op", "process", "refused", "seq", "served", "tries")

    def __init__(self, process: int) -> None:
        self.process = process
        self.seq = self.attempt = self.tries = 0
        self.op: Op | None = None
        self.refused = True
        """Whether the last attempt certainly had no effect, or there was none."""
        self.served = False
        """Whether this client was served after everything healed."""
