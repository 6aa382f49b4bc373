"""The interface between a `Host`, the object that runs one node, and the service on top of it.

All calls are made in the host's event loop; none may block, and none may raise for a client's
mistake.  The host works in *turns*: in each, it passes the node the waiting messages of peers, then
the application's `requests`, and finally calls `after_turn`.  The node's outputs reach the
application in order, as `apply`, `answered` and `refused`, once the state on which they depend is
on disk: in the same turn, or on slow disks between turns.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Protocol

from comitia._deprecated.members import old_members
from comitia.kernel import Node, NodeId, Request, Slot, View
from comitia.node.flow_control import FlowControl
from comitia.node.transport.peer_status import MemoryReport
from comitia.system.operator_statistics import Reporter, Usage


@old_members("foresee", "knows")
class Application:
    """The service that a host runs on top of its node; a subclass overrides the methods that it
    needs.

    An application with a replicated state overrides `apply`, `snapshot` and `restore`.
    """

    memory: MemoryReport | None = None
    """The memory limit and the quotas that this node reports to its peers."""
    reporters: Mapping[str, Reporter] = MappingProxyType({})
    """The services that operators see, by name, while clients are served."""

    def __init__(self, intake: FlowControl | None = None) -> None:
        self.intake = intake or FlowControl()
        """Counts the clients' commands in flight, for backpressure and batching."""
        self.budget_usage: Callable[[], Mapping[str, Usage]] = dict
        """Returns the use and limit of each resource that clients share, for operators."""

    @property
    def supported_level(self) -> int:
        """The newest feature level that this version supports; the host reports it to the peers."""
        return 0

    @property
    def level(self) -> int:
        """The feature level that the stored data may require; peers that support less
        are refused.
        """
        return 0

    def awaits_clients(self, heard: bool) -> bool:
        """Return whether clients are likely to send more requests in a moment.

        If so, the host reads its sockets once more before it calls `requests`, and gets a larger
        batch.  `heard` is true if the host's current batch of input began with messages from peers,
        which may have completed clients' earlier requests.
        """
        return False

    def requests(self) -> Iterable[Request]:
        """Return the requests that are queued for the node, and clear the queue.

        The host calls this once per turn; call `HostAPI.wake` to schedule a turn.
        """
        return ()

    def apply(self, slot: Slot, value: bytes) -> None:
        """Apply `value`, which is decided at `slot`; called once for each slot, in order."""

    @property
    def ahead(self) -> bool:
        """Whether the application's state includes values that it has executed tentatively
        (speculatively), and that consensus has not decided yet.
        """
        return False

    def execute_tentatively(self, slot: Slot, value: bytes, vote: bytes) -> None:
        """Optionally execute `value` before it is decided at `slot`, and send clients the result
        with `vote`; see `comitia.kernel.Out.execute_tentatively`.

        If another value is decided, the node starts again from the decided state.
        """

    def answered(self, request: Request, result: object) -> None:
        """Called when the node has completed `request` with `result`."""

    def refused(self, request: Request, reason: str) -> None:
        """Called when the node has refused `request`, which had no effect and never will."""

    def application_message(self, src: NodeId, payload: bytes) -> None:
        """Handle `payload`, which member `src` has sent with `HostAPI.send_application`."""

    def after_turn(self) -> None:
        """Called when the values decided so far are applied: the time to flush replies
        to clients.
        """

    def snapshot(self) -> Iterator[bytes]:
        """Return the serialized state, in chunks that each take about a millisecond to produce.

        The host takes the chunks one by one over many turns, while `apply` goes on; together they
        show the state at the moment of this call.  An empty chunk means that the next chunk is not
        ready yet.
        """
        return iter(())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state by the one that `snapshot` has cut into `chunks`."""

    def digest(self) -> bytes:
        """Return a hash of the state, equal on replicas that have applied the same slots; computing
        it may take a while.
        """
        return bytes(32)

    def write_refused(self, reason: str | None) -> None:
        """Called with the reason when the disk stops accepting writes, and with None when it
        resumes.

        While this lasts, refuse new writes of clients with `reason`; reads go on.
        """

    def may_use_reserve(self, value: bytes) -> bool:
        """Return whether `value` may be written to the write-ahead log although the disk is full.

        The log keeps a little space in reserve for such values, which must be small and important.
        """
        return False


class HostAPI(Protocol):
    """The methods of a host that its application may call."""

    @property
    def id(self) -> NodeId:
        """Return the ID of the node."""

    @property
    def node(self) -> Node:
        """Return the node, which the service may read but never change."""

    @property
    def view(self) -> View:
        """Return a protocol-independent summary of the node's state: role, leader, voters and so
        on.
        """

    @property
    def applied(self) -> Slot:
        """Return the last slot given to `Application.apply` or covered by the restored state."""

    @property
    def known(self) -> int:
        """Return the highest feature level that all members support, according to their latest
        reports.
        """

    @property
    def memories(self) -> Sequence[MemoryReport]:
        """Return what the other members have last reported about their memory."""

    @property
    def cluster_name(self) -> str:
        """The cluster's name."""

    @property
    def roster(self) -> tuple[tuple[NodeId, str, bytes], ...]:
        """Return (id, peer address, certificate) for each voter that has a signing key, as
        in PBFT.
        """

    @property
    def reachable(self) -> Collection[NodeId]:
        """Return the other nodes that are connected and have sent a status report."""

    @property
    def connections_made(self) -> int:
        """Return a count that grows whenever a peer connects, as it does after a restart."""

    @property
    def round_trip_ms(self) -> float:
        """Return the round-trip time to the nearest peer; 0 without any."""

    @property
    def has_reserve(self) -> bool:
        """Return whether the log still has reserved space for the writes that are allowed on a full
        disk; see `Application.may_use_reserve`.
        """

    def wake(self) -> None:
        """Schedule a turn, in which the host collects `Application.requests`."""

    def send_application(self, to: NodeId, payload: bytes) -> None:
        """Send `payload` to the application on member `to`; it may be lost."""

    def now_ms(self) -> int:
        """Return cluster time, in ms since 1970: the same on all members, whatever their clocks."""

    @property
    def timed(self) -> bool:
        """Return whether cluster time is known.

        Until it is, `now_ms` is this machine's estimate, and no request may have it as its
        timestamp; a leader always knows cluster time.
        """
