"""Which node `comitia members replace` takes for the successor, given what the nodes report."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from comitia.cli import main
from comitia.node.admin.status import NodeStatus, PeerStatus
from comitia.node.intact_copies import MemberCopies
from comitia.ops import leadership, member_replacement, membership
from comitia.ops.cluster_status import ClusterStatus

LOOPBACK = "127.0.0.1:7201"
EMPTY = "it has an empty disk"


class Nodes:
    """A cluster that n1 leads, as the operator's machine sees it."""

    def __init__(self) -> None:
        self.voters = (1, 2, 3)
        self.http = {id: f"host{id}:7201" for id in self.voters}
        self.answering: dict[int, dict] = {1: {}, 3: {}}
        self.changes: list[tuple[int, int]] = []

    def share_loopback(self, answering: dict[int, dict]) -> None:
        self.http, self.answering = dict.fromkeys(self.voters, LOOPBACK), answering

    def status(self, id: int) -> NodeStatus:
        peers = [
            PeerStatus(
                node=other, address="", http=at, connected=True, refused=None, rtt_ms=1, dropped=0
            )
            for other, at in self.http.items() if other != id
        ]  # fmt: skip
        return NodeStatus(
            cluster="comitia", node=id, protocol="raft", version="", role="", epoch=1, led=True,
            leader=1, last=0, committed=0, applied=0, snapshot=0, voters=self.voters, learners=(),
            facts={}, doors={}, peers=peers, sync_p50_ms=0, sync_p99_ms=0, disk=None, log_bytes=0,
            now_ms=0, free=max(self.http) + 1, **self.answering[id],
        )  # fmt: skip

    def poll(self, nodes=()) -> ClusterStatus:
        found = {id: self.status(id) for id in self.answering}
        failed = {id: "it does not answer" for id in self.voters if id not in found}
        return ClusterStatus(found, failed, {id: self.http[id] for id in found})

    def status_of(self, at: str) -> NodeStatus:
        return next(self.status(id) for id in self.answering if self.http[id] == at)

    def add_voter(self, nodes, id, address, on_progress, leaving, without) -> None:
        self.changes.append((leaving, id))


@pytest.fixture
def nodes(monkeypatch) -> Nodes:
    nodes = Nodes()
    for module in (leadership, member_replacement):
        monkeypatch.setattr(module, "cluster_status", nodes.poll)
    monkeypatch.setattr(membership, "change_members", lambda *arguments, leaving: None)
    monkeypatch.setattr(member_replacement, "status_of", nodes.status_of)
    monkeypatch.setattr(member_replacement, "add_voter", nodes.add_voter)
    return nodes


def replace(line: str, code: int = 0) -> str:
    words = ["members", "replace", *line.split(), "--yes"]
    result = CliRunner().invoke(main, words, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


@pytest.mark.parametrize("voters", [(1, 2), (1, 2, 3)])
def test_a_voter_with_the_same_loopback_address_is_no_successor(nodes, voters):
    nodes.voters = voters
    nodes.share_loopback({1: {}})
    said = replace("n2", code=1)
    assert "n2 cannot be reached from here" in said and "comitia members add n" in said
    assert not nodes.changes


@pytest.mark.parametrize("naming", ["--with n1", "--with n3", "--http host3:7201", "--with n2"])
def test_the_operator_cannot_name_a_voter_as_the_successor(nodes, naming):
    nodes.answering[2] = {"outside": EMPTY}
    assert "is a voter already" in replace(f"n2 {naming}", code=1)
    assert not nodes.changes


def test_a_repetition_removes_no_member_that_shares_the_successors_address(nodes):
    nodes.voters = (1, 3, 4, 5)
    nodes.share_loopback({1: {}, 4: {"instead_of": 2}})
    assert "n4 has taken the place of n2" in replace("n2")
    assert not nodes.changes


def test_the_plan_warns_if_the_member_that_leaves_may_have_the_only_copy(nodes):
    damaged = MemberCopies(damaged=("sql",))
    nodes.answering[1] = {"member_copies": {"n1": damaged, "n3": damaged}}
    nodes.answering[2] = {"outside": EMPTY}
    said = CliRunner().invoke(main, ["members", "replace", "n2"], input="n\n").output
    assert "WARNING: sql is intact at no member" in said and not nodes.changes


def test_a_replacement_that_may_never_have_happened_is_not_reported(nodes):
    assert replace("n9 --with n3") == "nothing to do: n3 is a voter, and n9 is not a member\n"
    assert not nodes.changes


def test_a_new_node_at_the_address_of_the_lost_member_is_its_successor(nodes):
    nodes.http[4], nodes.answering[4] = nodes.http[2], {}
    assert "n4 has taken the place of n2" in replace("n2")
    assert nodes.changes == [(2, 4)]
