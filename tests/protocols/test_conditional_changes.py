"""Every log compares the precondition of a change when it proposes the change."""

import pytest
from hand_world import HandWorld

from comitia import protocols
from comitia.kernel import Members, Reconfigure, SetQuorums
from comitia.kernel.request import MEMBERS_CHANGED

pytestmark = pytest.mark.heavy


def ask(world, token, request, *ids):
    """Send `request` to `ids`; return the first one's refusal, or None if it succeeds."""
    for id in ids:
        world.ask(id, request(token))

    def outcomes():
        results = [*world.answers, *world.refusals]
        return [how for id, each, how in results if (id, each.token) == (ids[0], token)]

    world.elapse(lambda: bool(outcomes()))
    return outcomes()[0]


def removal(id, expected):
    return lambda token: Reconfigure(token, expected.voters - {id}, expected=expected)


@pytest.mark.parametrize("name", ["raft", "zab", "multipaxos", "viewstamped"])
def test_the_second_of_two_removals_brings_nobody_back(name):
    world = HandWorld(protocols.load(name), 4, **({"window": 2} if name == "multipaxos" else {}))
    assert world.elect(1) == 1
    world.elapse(lambda start_ms=world.time_ms: world.time_ms > start_ms + 99)
    planned = Members.of((1, 2, 3, 4))
    assert ask(world, 1, removal(4, planned), 1) is None
    assert ask(world, 2, removal(3, planned), 1) == MEMBERS_CHANGED
    if world.protocol.quorum_needs is not None:
        assert ask(world, 3, lambda token: SetQuorums(token, None, planned), 1) == MEMBERS_CHANGED
    assert ask(world, 4, removal(3, Members.of((1, 2, 3))), 1) is None


def test_a_byzantine_replica_drops_a_waiting_request_after_another_change():
    world, planned = HandWorld(protocols.load("pbft"), 5), Members.of(range(1, 6))
    world.ask(3, Reconfigure(1, planned.voters | {6}, keys=((6, b"key"),), expected=planned))
    assert ask(world, 2, removal(5, planned), 1, 2) is None
    assert world.refusal(1) == MEMBERS_CHANGED
    assert ask(world, 3, removal(5, planned), 4) is None, "a late copy of the same request"
