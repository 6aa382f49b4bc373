"""The object behind the pytest fixture `simulated` of `comitia.testing`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NoReturn

from comitia import protocols
from comitia._deprecated.members import old_keywords
from comitia.cluster_sim.application_faults import APPLICATION_FAULTS, draw_application_faults
from comitia.cluster_sim.counterexample import shrink
from comitia.cluster_sim.plan import ClusterSettings, draw_plan, parse_faults
from comitia.cluster_sim.run import Scenario, run_checked
from comitia.kernel import Protocol
from comitia.sim.faults.catalogue import Tool
from comitia.torture.workloads import HISTORIES, WORKLOADS


@dataclass(frozen=True)
class SimulateCluster:
    """Runs a test's scenario on simulated clusters, one for each seed."""

    fail: Callable[[str, int], NoReturn]
    """Fails the test with an explanation, and with the seed that repeats the failure."""
    seeds: range | None = None
    """The seeds that pytest's command line asks for, in place of the test's own."""
    twice: bool = False

    @old_keywords("door")
    def __call__(
        self,
        scenario: Scenario | None = None,
        *,
        protocol: str | Protocol = "raft",
        seeds: int = 5,
        nodes: int = 3,
        faults: str = "none",
        app_faults: str = "none",
        seconds: int = 12,
        service: str | None = None,
        **settings: Any,
    ) -> None:
        """Await `scenario(cluster)` on a healthy `SimulatedCluster`, once for each seed.

        Meanwhile the random `faults` begin during `seconds`, and the workload `service` of `comitia
        torture` runs, if one is named.  `settings` are those of `comitia serve`.  The test fails
        with a shrunk counterexample if the scenario raises or an invariant is broken.

        `app_faults` strike the programs that the scenario starts with `cluster.start_application`.
        """
        if seeds < 1 or (scenario is None and service is None):
            raise ValueError("nothing to simulate: give a scenario or a service, and some seeds")
        if service is not None and service not in WORKLOADS:
            raise ValueError(f"no service {service!r}; there are: {', '.join(WORKLOADS)}")
        found = protocols.load(protocol) if isinstance(protocol, str) else protocol
        common = ClusterSettings(parse_faults(faults), nodes, service=service, seconds=seconds)
        app_kinds = parse_faults(app_faults, APPLICATION_FAULTS, Tool.APPLICATIONS)
        if app_kinds and scenario is None:
            raise ValueError("app_faults need a scenario that starts an application")
        for seed in self.seeds or range(seeds):
            plan = draw_plan(seed, common)
            plan = plan._replace(service=service, mix=HISTORIES, settings=settings)
            plan = plan._replace(thresholds=(), drawn_settings=())
            more = draw_application_faults(seed, app_kinds, seconds)
            plan = plan._replace(faults=tuple(sorted((*plan.faults, *more))))
            result = run_checked(found, plan, self.twice, scenario)
            if result.violation is not None:
                self.fail(str(shrink(found, plan, result, scenario)), seed)
