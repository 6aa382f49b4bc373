"""Counts the calls of this member's clients, by method and by the code with which they ended."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from prometheus_client.core import CounterMetricFamily, Metric

from comitia.machines.etcd.errors import GrpcCode
from comitia.wire.etcd.messages import METHODS, RpcMethod

OK, CANCELED = 0, 1
"""The codes of a call without an error, and of one that its client gave up."""
FAILURES = (
    GrpcCode.DEADLINE_EXCEEDED,
    GrpcCode.RESOURCE_EXHAUSTED,
    GrpcCode.INTERNAL,
    GrpcCode.UNAVAILABLE,
)
"""The codes of calls that the cluster could not serve."""
_BLOCKING = ("Watch", "LeaseKeepAlive", "Lock", "Campaign", "Observe")
"""For these methods, a deadline only says how long the client wanted to wait."""
_NAMES = {OK: "OK", CANCELED: "Canceled"} | {c: c.name.title().replace("_", "") for c in GrpcCode}
_ALWAYS_EXPORTED = ("etcdserverpb.KV", "etcdserverpb.Lease", "etcdserverpb.Watch")
"""The methods of other services appear once they are called: each line delays the member."""
_LABELS = ["grpc_service", "grpc_method", "grpc_type"]


class CallStats:
    """A call is counted once, at its end; those that wait are looked up when somebody asks."""

    def __init__(self) -> None:
        self.ended: defaultdict[bytes, defaultdict[int, int]] = defaultdict(
            lambda: defaultdict(int)
        )
        """The number of calls, by the path of the method and by the code."""

    def totals(self) -> dict[str, int]:
        """Return the totals of a `comitia.system.service_reports.Summary`."""
        totals = {"requests": 0, "errors": 0, "failures": 0}
        for method in METHODS.values():
            for code, count in self.ended[method.path].items():
                totals["requests"] += count
                if code == GrpcCode.DEADLINE_EXCEEDED and method.name in _BLOCKING:
                    continue
                if code not in (OK, CANCELED):
                    totals["failures" if code in FAILURES else "errors"] += count
        return totals

    def metrics(self, in_progress: Iterable[RpcMethod]) -> Iterator[Metric]:
        """Yield the metrics of gRPC servers; the `long_calls` calls have started and not ended."""
        waiting = Counter(method.path for method in in_progress)
        started = CounterMetricFamily("grpc_server_started", "Calls begun", labels=_LABELS)
        handled = CounterMetricFamily(
            "grpc_server_handled", "Calls ended", labels=[*_LABELS, "grpc_code"]
        )
        for method in METHODS.values():
            labels, ended = _labels(method), self.ended[method.path]
            if not (ended or waiting[method.path] or labels[0] in _ALWAYS_EXPORTED):
                continue
            started.add_metric(labels, sum(ended.values()) + waiting[method.path])
            # Zeros are included: Prometheus sees no increase in a first value.
            for code in sorted({OK, *FAILURES, *ended}):
                handled.add_metric([*labels, _NAMES[code]], ended.get(code, 0))
        yield from (started, handled)


def _labels(method: RpcMethod) -> list[str]:
    _, service, name = method.path.decode().split("/")
    if method.many_requests:
        return [service, name, "bidi_stream"]
    return [service, name, "server_stream" if method.many_responses else "unary"]
