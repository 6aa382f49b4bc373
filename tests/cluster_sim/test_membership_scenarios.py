"""The log decides who is a member, whatever the address book says; in virtual time."""

import asyncio

import pytest
from replicated_logs import every_log
from scenario_helpers import redis_at, retried, roles, until

from comitia.kernel import replace
from comitia.protocols.viewstamped.membership import Membership

pytestmark = pytest.mark.slow


def entries_of(cluster, id):
    return [host.links.book.entry(id) for host in cluster.hosts().values()]


def test_an_id_under_which_two_nodes_run_is_not_added_until_one_has_stopped(simulated):
    async def scenario(cluster):
        new, twin = cluster.add_machine(), cluster.add_machine()
        placed = cluster._placed_settings
        cluster._placed_settings = lambda id: placed(id) | {"node": new if id == twin else id}
        cluster.start(new)
        cluster.start(twin)
        await asyncio.sleep(0.3)
        places = {new: str(cluster.peer_address(new))}
        change = {"voters": cluster.ids, "learners": [new], "places": places}
        with pytest.raises(OSError, match=f"two nodes say that they are n{new}"):
            await cluster.admin(cluster.leader(), "/members", change)
        cluster.kill(twin)
        await asyncio.sleep(3)
        await cluster.admin(cluster.leader(), "/members", change)
        cluster.ids.append(new)
        await cluster.wait_until_caught_up()

    simulated(scenario, seeds=1)


def test_the_operator_learns_that_a_new_replica_lags_and_can_ask_again(simulated, monkeypatch):
    """`members add` goes on waiting only after this refusal, and not after a timeout."""

    async def scenario(cluster):
        new = cluster.add_machine()
        cluster.start(new)
        await asyncio.sleep(0.3)
        change = {"voters": [*cluster.ids, new], "places": {new: str(cluster.peer_address(new))}}
        with monkeypatch.context() as patch:
            patch.setattr(Membership, "cold", lambda self: self.joining)
            for _ in range(2):
                with pytest.raises(OSError, match=f"n{new} did not catch up"):
                    await cluster.admin(cluster.leader(), "/members", change)
                assert cluster.hosts()[cluster.leader()].links.book.entry(new)
        await cluster.admin(cluster.leader(), "/members", change)
        cluster.ids.append(new)
        await cluster.wait_until_caught_up()

    simulated(scenario, protocol="viewstamped", seeds=1)


@every_log
def test_a_voter_with_a_tombstone_completes_a_quorum_and_gets_its_entry_back(simulated, protocol):
    async def scenario(cluster):
        leader, voter, other = await roles(cluster)
        book = cluster.hosts()[other].links.book
        cluster.kill(leader)

        async def refuse_voter():  # as a deposed leader does that was asked to add it
            book.amend([replace(book.entry(voter), gone=True)])

        await cluster.machine(other).run(refuse_voter())
        cluster.kill(other)
        cluster.start(other)
        await retried(lambda: redis_at(cluster, other).write(b"served", b"1"))
        await until(lambda: all(entries_of(cluster, voter)))

    simulated(scenario, protocol=protocol, seeds=1)


@every_log
def test_a_deposed_leader_revokes_no_tombstone_of_a_removed_member(simulated, protocol):
    async def scenario(cluster):
        deposed = await cluster.wait_until_healthy()
        cluster.pause(deposed, 8)
        await until(lambda: cluster.leader() != deposed)
        await asyncio.sleep(1)
        leader = cluster.leader()
        removed = max({*cluster.ids} - {deposed, leader})
        cluster.ids.remove(removed)
        await cluster.admin(leader, "/members", {"voters": cluster.ids})
        await cluster.wait_until_healthy()
        await asyncio.sleep(10)
        assert not any(entries_of(cluster, removed))

    simulated(scenario, protocol=protocol, nodes=5, seeds=1)
