"""Observes a running cluster: the state of its nodes, its leaders, and all changes."""

from __future__ import annotations

import re
import time
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from threading import Event, Thread
from typing import Final

import msgspec

from comitia.node.admin.service_summary import Service
from comitia.node.admin.status import Status
from comitia.ops.cluster_health import ClusterHealth, assess_health
from comitia.ops.cluster_status import ClusterStatus, poll_nodes

POLL_INTERVAL_S: Final = 1.0
"""The pause between two looks while somebody watches the page."""
IDLE_POLL_INTERVAL_S: Final = 10.0
"""The pause while nobody watches: changes are still recorded."""
TIMEOUT_S: Final = 1.0
MAX_CHANGES: Final = 200
MAX_RATES: Final = 300

_amounts = re.compile(r"(?<![n\d.,])\d[\d.,]*")  # those of a sentence, not the number of a node


class MemberView(msgspec.Struct, kw_only=True):
    """A node in the form that the page shows."""

    id: int
    up: bool
    role: str = ""
    leader: int | None = None
    epoch: int = 0
    committed: int = 0
    lag: int | None = None
    """How many slots it is behind the most advanced node; None if there is no log."""
    rtt_ms: float | None = None
    """The time of a message to the leader and back."""
    sync_ms: float | None = None
    """The time within which 99 of 100 syncs of its disk finish."""
    log_bytes: int = 0
    version: str = ""
    redis: str = ""
    http: str = ""
    trouble: str = ""


class ClusterChange(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A change since the last look."""

    at_ms: int
    kind: str
    """leads, nobody, joined, left, note, over."""
    who: int = 0
    epoch: int = 0
    text: str = ""


class ClusterView(msgspec.Struct, kw_only=True):
    """The state of a cluster at one moment, with the changes that led to it."""

    at_ms: int
    cluster: str = ""
    protocol: str = ""
    verdict: str = ""
    tolerates: int = 0
    unreachable: str = ""
    """The reason why no node answers, if none does; all other data are then older."""
    leader: int | None = None
    led: bool = True
    members: list[MemberView] = []
    cut: list[str] = []
    """Broken links, written as 1>2."""
    notes: list[str] = []
    changes: list[ClusterChange] = []
    """The newest last."""
    rates: list[tuple[int, float]] = []
    """Commands of clients per second, by time in ms."""
    services: list[Service] = []
    service_rates: dict[str, dict[str, float]] = {}
    """By service: how fast each of its totals has grown since the look before, per second."""


class ClusterMonitor:
    """Observes a cluster regularly, in a separate thread."""

    def __init__(self, nodes: Iterable[str]) -> None:
        """`nodes` are the HTTP addresses of some nodes, which know the others."""
        self._nodes = tuple(nodes)
        self._changes: deque[ClusterChange] = deque(maxlen=MAX_CHANGES)
        self._rates: deque[tuple[int, float]] = deque(maxlen=MAX_RATES)
        self._before: tuple[int, ClusterStatus, ClusterHealth] | None = None
        self._asked: deque[int] = deque()
        self._own = 0
        """Commands of the page itself that no node has counted yet."""
        self._wanted = Event()
        self.watchers = 0
        """The present viewers of the page."""
        self.picture = ClusterView(at_ms=0)

    def start(self) -> None:
        """Begin to observe, for as long as the process lives."""
        Thread(target=self._run, name="watches the cluster", daemon=True).start()

    def hurry(self) -> None:
        """A viewer has come: look at once."""
        self._wanted.set()

    def asks(self, commands: int) -> None:
        """The page itself asks for so many commands, which are no load of clients."""
        self._asked.append(commands)

    def _of_clients(self, answered: int) -> int:
        """Return how many of the commands that were answered are not the page's own."""
        new = 0
        while self._asked:
            new += self._asked.popleft()
        own = min(answered, max(0, self._own + new))
        self._own = max(0, min(new, self._own + new - own))  # what is older was never executed
        return answered - own

    def _run(self) -> None:
        while True:
            self.look(time.time_ns() // 1_000_000)
            self._wanted.wait(POLL_INTERVAL_S if self.watchers else IDLE_POLL_INTERVAL_S)
            self._wanted.clear()

    def look(self, now_ms: int) -> None:
        """Ask all nodes, and note the changes."""
        try:
            told = poll_nodes(self._nodes, TIMEOUT_S)
        except ConnectionError as error:
            self.picture = msgspec.structs.replace(
                self.picture, at_ms=now_ms, unreachable=str(error)
            )
            return
        self.note(now_ms, told)
        self._nodes = tuple(dict.fromkeys((*told.where.values(), *self._nodes)))

    def note(self, now_ms: int, told: ClusterStatus) -> None:
        """Make the next picture from the statuses `told` by the nodes."""
        outlook = assess_health(told.found, told.failed)
        service_rates = {}
        if self._before is not None:
            before_ms, before, was = self._before
            self._changes += _changes(now_ms, was, outlook)
            if now_ms > before_ms:
                answered = self._of_clients(_answered(before.found, told.found))
                self._rates.append((now_ms, round(1000 * answered / (now_ms - before_ms), 1)))
                service_rates = _rates(before.found, told.found, now_ms - before_ms)
        else:
            self._changes += _leader_change(now_ms, outlook)
        self._before = now_ms, told, outlook
        lookout = outlook.reference
        self.picture = ClusterView(
            at_ms=now_ms,
            cluster=lookout.cluster,
            protocol=lookout.protocol,
            verdict=outlook.verdict,
            tolerates=outlook.tolerates,
            leader=lookout.leader,
            led=lookout.led,
            members=_members(told, outlook),
            cut=_broken_links(told.found),
            notes=outlook.notes,
            changes=list(self._changes),
            rates=list(self._rates),
            services=outlook.services,
            service_rates=service_rates,
        )


def _answered(before: dict[int, Status], now: dict[int, Status]) -> int:
    """Return how many commands all nodes have answered since `before`."""
    return sum(
        # One that was started again counts from 0.
        status.commands - (was.commands if was.commands <= status.commands else 0)
        for id, status in now.items()
        if (was := before.get(id)) is not None
    )


def _rates(
    before: dict[int, Status], now: dict[int, Status], span_ms: int
) -> dict[str, dict[str, float]]:
    """Return the growth per second of each service's totals, on the nodes that told both."""
    grown: dict[str, Counter[str]] = {}
    for id in before.keys() & now.keys():
        for service in before[id].services.keys() & now[id].services.keys():
            was, counts = before[id].services[service].totals, grown.setdefault(service, Counter())
            for name, total in now[id].services[service].totals.items():
                counts[name] += total - earlier if (earlier := was.get(name, 0)) <= total else total
    return {
        service: {name: round(1000 * count / span_ms, 1) for name, count in counts.items()}
        for service, counts in grown.items()
    }


def _leader_change(now_ms: int, outlook: ClusterHealth) -> list[ClusterChange]:
    lookout = outlook.reference
    if not lookout.led:
        return []
    if lookout.leader is None:
        return [ClusterChange(at_ms=now_ms, kind="nobody")]
    return [ClusterChange(at_ms=now_ms, kind="leads", who=lookout.leader, epoch=lookout.epoch)]


def _changes(now_ms: int, was: ClusterHealth, now: ClusterHealth) -> list[ClusterChange]:
    found = []
    before, after = was.reference, now.reference
    if (before.leader, before.epoch) != (after.leader, after.epoch):
        found += _leader_change(now_ms, now)
    for kind, ids in (
        ("joined", set(now.members) - set(was.members)),
        ("left", set(was.members) - set(now.members)),
    ):
        found += [ClusterChange(at_ms=now_ms, kind=kind, who=id) for id in sorted(ids)]
    for kind, notes, others in (("over", was.notes, now.notes), ("note", now.notes, was.notes)):
        known = set(map(_kind_of, others))
        found += [
            ClusterChange(at_ms=now_ms, kind=kind, text=note)
            for note in notes
            if _kind_of(note) not in known
        ]
    return found


def _kind_of(note: str) -> str:
    """Return `note` without its amounts, which change all the time."""
    return _amounts.sub("", note)


def _members(told: ClusterStatus, outlook: ClusterHealth) -> list[MemberView]:
    lookout = outlook.reference
    last = max(status.committed for status in told.found.values())
    rtts = {peer.node: peer.rtt_ms for peer in lookout.peers}
    members = []
    for id in sorted({*told.found, *told.failed, *outlook.members}):
        status, trouble = told.found.get(id), outlook.troubles.get(id, "")
        if status is None:
            why = trouble or told.failed.get(id, "")
            members.append(MemberView(id=id, up=False, trouble=why))
            continue
        role = status.role
        if status.outside is not None:
            role = "outside"
        elif id not in outlook.members:
            role = "no member"
        elif id in lookout.learners:
            role = "learner"
        members.append(
            MemberView(
                id=id,
                up=True,
                role=role,
                leader=status.leader,
                epoch=status.epoch,
                committed=status.committed,
                lag=last - status.applied if status.led else None,
                rtt_ms=rtts.get(id),
                sync_ms=status.sync_p99_ms,
                log_bytes=status.log_bytes,
                version=status.version,
                redis=status.doors.get("redis", ""),
                http=told.where.get(id, ""),
                trouble=trouble or status.outside or "",
            )
        )
    return members


def _broken_links(found: dict[int, Status]) -> list[str]:
    """Return the links between running nodes that do not reach each other."""
    return [
        f"{id}>{peer.node}"
        for id, status in sorted(found.items())
        for peer in status.peers
        if peer.node in found and not peer.connected
    ]


def redis_addresses(picture: ClusterView) -> Sequence[str]:
    """Return the addresses that serve clients, the leader's first."""
    up = [member for member in picture.members if member.redis]
    up.sort(key=lambda member: member.id != picture.leader)
    return [member.redis for member in up]


def http_addresses(picture: ClusterView) -> Sequence[str]:
    """Return the HTTP addresses of the members that answer, the leader's first."""
    up = [member for member in picture.members if member.http]
    up.sort(key=lambda member: member.id != picture.leader)
    return [member.http for member in up]
