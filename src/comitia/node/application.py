"""The interface between a host, which runs one node, and the service on top of it.

All calls are made in the host's event loop; none may block, and none may raise for a client's
mistake.  One turn of the host consists of the node's steps for peers' messages, its steps for the
`requests` of the application, and `after_turn`.  The node's outputs arrive in their order, as
`apply`, `answered` and `refused`, once the disk has the state on which they depend: in the same
turn, or on slow disks between turns.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Protocol

from comitia._deprecated.members import old_members
from comitia.kernel import Node, NodeId, Request, Slot, View
from comitia.node.flow_control import FlowControl
from comitia.node.transport.peer_status import MemoryReport
from comitia.system.service_reports import Reporter, Usage


@old_members("foresee", "knows")
class Application:
    """The service that a host runs; a subclass overrides the methods it needs, and leaves out the
    rest.

    An application with a state of its own, besides the node's, has `apply`, `snapshot` and
    `restore`.
    """

    memory: MemoryReport | None = None
    """The facts about its memory that this node reports to its peers."""
    reporters: Mapping[str, Reporter] = MappingProxyType({})
    """The services that operators see, by name, while clients are served."""

    def __init__(self, intake: FlowControl | None = None) -> None:
        self.intake = intake or FlowControl()
        """The commands that clients have under way: they tell the host when a turn should wait."""
        self.budget_usage: Callable[[], Mapping[str, Usage]] = dict
        """Returns what clients hold of each resource that they share, for operators."""

    @property
    def supported_level(self) -> int:
        """Return the feature level of this version, a number that only grows; peers receive it."""
        return 0

    @property
    def level(self) -> int:
        """Return the feature level that stored data may require; peers below it are refused."""
        return 0

    def awaits_clients(self, heard: bool) -> bool:
        """Return whether the host should read its sockets once more before it takes `requests`.

        `heard` is true if this turn began with messages of peers, which may have answered clients.
        """
        return False

    def requests(self) -> Iterable[Request]:
        """Return the requests for the node in this turn, and forget them.

        `HostAPI.wake` ensures that there is a turn.
        """
        return ()

    def apply(self, slot: Slot, value: bytes) -> None:
        """`value` is decided at `slot`; called once for each slot, in order."""

    @property
    def ahead(self) -> bool:
        """Return whether the state includes values that are not decided yet."""
        return False

    def execute_tentatively(self, slot: Slot, value: bytes, vote: bytes) -> None:
        """`value` is very probably the next one for `apply`, at `slot`: it may be executed already,
        and clients may get the result with `vote` (`comitia.kernel.Out.execute_tentatively`).

        If another value is decided, the node starts again from the decided state.
        """

    def answered(self, request: Request, result: object) -> None:
        """`request` is done; it is linearizable at this moment."""

    def refused(self, request: Request, reason: str) -> None:
        """`request` had no effect and never will."""

    def application_message(self, src: NodeId, payload: bytes) -> None:
        """The application on member `src` has sent `payload` with `HostAPI.send_application`."""

    def after_turn(self) -> None:
        """All values decided so far were applied and answered: write replies, once per client."""

    def snapshot(self) -> Iterator[bytes]:
        """Return the present state, in chunks of about a millisecond's work.

        The host takes the chunks one by one over many turns, while `apply` goes on; together they
        show the state at the moment of this call.  An empty chunk means that the next is not ready
        yet.
        """
        return iter(())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state by the one that `snapshot` has cut into `chunks`."""

    def digest(self) -> bytes:
        """Return a digest that replicas share after the same slots; it may take a while."""
        return bytes(32)

    def write_refused(self, reason: str | None) -> None:
        """The disk accepts no writes because of `reason`; None when it does again.

        While this lasts, refuse new writes of clients with `reason`; reads go on.
        """

    def may_use_reserve(self, value: bytes) -> bool:
        """Return whether `value` is small and vital enough for the last room of a full disk."""
        return False


class HostAPI(Protocol):
    """The host's methods for its service."""

    @property
    def id(self) -> NodeId:
        """Return the ID of the node."""

    @property
    def node(self) -> Node:
        """Return the node, which the service may read but never change."""

    @property
    def view(self) -> View:
        """Return the public view of the node."""

    @property
    def applied(self) -> Slot:
        """Return the last slot given to `Application.apply` or covered by the restored state."""

    @property
    def known(self) -> int:
        """Return the feature level that all members know, according to their latest reports."""

    @property
    def memories(self) -> Sequence[MemoryReport]:
        """Return what the other members have last reported about their memory."""

    @property
    def cluster_name(self) -> str:
        """The cluster's name."""

    @property
    def roster(self) -> tuple[tuple[NodeId, str, bytes], ...]:
        """Return the voters that prove their identity by a key of their own: their addresses and
        certificates.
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
        """Return whether the log has room for the values that `may_use_reserve`."""

    def wake(self) -> None:
        """There are `Application.requests`: take them once the present input has been read."""

    def send_application(self, to: NodeId, payload: bytes) -> None:
        """Send `payload` to the application on member `to`; it may be lost."""

    def now_ms(self) -> int:
        """Return cluster time, in ms since 1970: the same on all members, whatever their clocks."""

    @property
    def timed(self) -> bool:
        """Return whether cluster time is known.

        Before that, `now_ms` is this machine's estimate, and no request may have it as its
        timestamp; a leader always knows cluster time.
        """
