"""The addresses of the members and the leader, for ROLE, INFO and SENTINEL.

Every member gives the same answer, in the words of Redis: the leader is the master, the others are
its replicas.  All of them accept all commands.  If the protocol has no leader, or the leader has
no Redis port, the first running member with such a port counts as the master.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import sha1

from comitia.kernel import NodeId
from comitia.service.cluster_info import ClusterInfo
from comitia.system.addresses import Address

ALIAS = "mymaster"
"""The usual name of the master in applications, besides the cluster's name."""


class ReplicationView:
    """The members as one of them knows them, for a client that reached it by address `here`."""

    def __init__(self, cluster: ClusterInfo | None, here: Address) -> None:
        """Without `cluster`, as at a gateway, only the member that was asked is known."""
        self.cluster = ALIAS if cluster is None else cluster.name
        self.id: NodeId = 1 if cluster is None else cluster.id
        """The member that was asked."""
        self.addresses: Mapping[NodeId, Address] = {self.id: here}
        """The addresses of the running members for clients."""
        self.leader: NodeId | None = self.id
        """The master; None while it is unknown."""
        self.slot = 0 if cluster is None else cluster.applied
        """How far the member that was asked has come in the log."""
        self.min_replicas = 0
        """The least number of other members that store every acknowledged write."""
        if cluster is None:
            return
        view, running = cluster.view, cluster.client_addresses("redis")
        self.min_replicas = (view.quorum or len(view.voters) // 2 + 1) - 1
        if running[self.id] is None:
            return  # clients of this machine have no other
        members = {*view.voters, *view.learners, self.id}
        self.addresses = {id: at for id, at in running.items() if id in members and at is not None}
        if view.leader in self.addresses:
            self.leader = view.leader
        elif view.leader in running or not cluster.has_log:
            self.leader = min(self.addresses)
        else:
            self.leader = None

    @property
    def leads(self) -> bool:
        """Return whether the member that was asked is the master."""
        return self.leader == self.id

    @property
    def master(self) -> Address | None:
        """Return the master's address for clients."""
        return None if self.leader is None else self.addresses[self.leader]

    @property
    def replicas(self) -> dict[NodeId, Address]:
        """Return the addresses of the replicas for clients."""
        return {id: at for id, at in self.addresses.items() if id != self.leader}

    @property
    def names(self) -> list[str]:
        """Return the names that clients may use for this cluster."""
        return list(dict.fromkeys([ALIAS, self.cluster]))

    def known_as(self, name: bytes) -> bool:
        """Return whether `name` is one of them."""
        return name in [each.encode() for each in self.names]

    def run_id(self, id: NodeId) -> str:
        """Return the identity of a process in the form of Redis: 40 hexadecimal digits."""
        return sha1(f"{self.cluster} n{id}".encode(), usedforsecurity=False).hexdigest()

    def replication(self, alone: bool = False) -> dict[str, object]:
        """Return the section of INFO.

        A client that asks for it `alone` wants to know where to write, which it can do at every
        member.  If it only knew one address, it would write nothing to a slave.
        """
        leads = self.leads or alone
        facts: dict[str, object] = {"role": "master" if leads else "slave"}
        others = {id: at for id, at in self.addresses.items() if id != self.id} if leads else {}
        if not leads:
            facts |= {
                "master_host": "" if self.master is None else self.master.host,
                "master_port": 0 if self.master is None else self.master.port,
                "master_link_status": "down" if self.master is None else "up",
                "master_last_io_seconds_ago": -1 if self.master is None else 0,
                "master_sync_in_progress": 0,
                "slave_read_repl_offset": self.slot,
                "slave_repl_offset": self.slot,
                "slave_priority": 100,
                "slave_read_only": 0,
                "replica_announced": 1,
            }
        facts["connected_slaves"] = len(others)
        for number, at in enumerate(others.values()):
            facts[f"slave{number}"] = (
                f"ip={at.host},port={at.port},state=online,offset={self.slot},lag=0"
            )
        return facts | {
            "master_failover_state": "no-failover",
            "master_replid": self.run_id(0),
            "master_replid2": 40 * "0",
            "master_repl_offset": self.slot,
            "second_repl_offset": -1,
        }
