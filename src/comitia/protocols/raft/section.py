"""The methods by which sections call each other, grouped by the file that implements them."""

from __future__ import annotations

from abc import ABC, abstractmethod

from comitia.kernel import NodeId, Out
from comitia.protocols.raft.configuration import Configuration
from comitia.protocols.raft.messages import Entry
from comitia.protocols.raft.progress import Progress
from comitia.protocols.raft.state import State
from comitia.quorums.reconfiguration import Changes


class Section(State, ABC):
    """The base of every section: sections share the state, and none imports another."""

    # election.py

    @abstractmethod
    def become_follower(self, term: int, leader: NodeId | None, out: Out) -> None:
        """Follow `leader`, or no server yet, in `term`."""

    @abstractmethod
    def hear(self, round: int, out: Out) -> None:
        """The leader was alive when it began `round`."""

    @abstractmethod
    def stand(self, leader_transfer: bool, out: Out) -> None:
        """Become a candidate."""

    # replication.py

    @abstractmethod
    def append(self, entry: Entry) -> None:
        """Append `entry` to the leader's log."""

    @abstractmethod
    def begin_round(self, out: Out) -> None:
        """Begin a round, which every follower answers."""

    @abstractmethod
    def send_append(
        self, peer: NodeId, prev_log_index: int, entries: tuple[Entry, ...], out: Out
    ) -> None:
        """Send one AppendEntries."""

    @abstractmethod
    def commit_to(self, index: int, out: Out) -> None:
        """Everything up to `index` is committed."""

    # compaction.py

    @abstractmethod
    def send_snapshot(self, peer: NodeId, progress: Progress, out: Out) -> None:
        """`peer` needs entries that are compacted away."""

    # membership.py

    @abstractmethod
    def adopt_configurations(self, since: int) -> None:
        """The log has changed after position `since`."""

    @abstractmethod
    def use_configurations(self, configurations: Changes[Configuration]) -> None:
        """Use the last of these, which are the configurations in the log after the snapshot."""

    @abstractmethod
    def configuration_at(self, index: int) -> Configuration:
        """Return the configuration that is in use after the entry at `index`."""

    @abstractmethod
    def may_stand(self) -> bool:
        """Is this server a voter in any configuration that may be the committed one?"""

    @abstractmethod
    def on_commit(self, out: Out) -> None:
        """The commit index has advanced."""

    # reads.py

    @abstractmethod
    def measure_lease(self, out: Out) -> None:
        """A round begins."""

    @abstractmethod
    def on_round(self, out: Out) -> None:
        """A follower has answered a newer round."""

    @abstractmethod
    def on_new_leader(self, out: Out) -> None:
        """This server has found a leader to follow."""

    @abstractmethod
    def drop_confirming(self, reason: str, out: Out) -> None:
        """Refuse the reads that this leader cannot confirm any more."""

    # transfer.py

    @abstractmethod
    def on_match(self, peer: NodeId, out: Out) -> None:
        """`peer` has acknowledged entries."""

    @abstractmethod
    def end_transfer(self, reason: str, out: Out) -> None:
        """End the transfer, whether it succeeded or not."""
