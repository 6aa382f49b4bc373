"""Zones and priorities are part of the replicated state."""

import msgspec
import pytest

from comitia.kernel.placement import Placement, Placements
from comitia.machines.redis.machine import Redis
from comitia.node.config import ConfigError, load
from comitia.service.placement import PLACEMENT_TAG
from comitia.service.replicated import ReplicatedService

FIRST = Placements().with_member(3, "b", 5)


def after(*proposed):
    service = ReplicatedService(Redis())
    for slot, each in enumerate(proposed, 1):
        service.apply(slot, PLACEMENT_TAG + msgspec.msgpack.encode(each))
    return service


def test_no_duplicate_rival_or_malformed_entry_undoes_a_change():
    second, rival = FIRST.with_member(3, None, 0), FIRST.with_member(2, "a", None)
    assert after(FIRST, second, FIRST, rival, "junk").sessions.placements.members == (
        (3, Placement("b", 0)),
    )


def test_snapshots_and_digests_have_the_placements_only_once_there_are_some():
    assert next(after().snapshot()) == msgspec.msgpack.encode([[]])
    restored = after()
    restored.restore(after(FIRST).snapshot())
    assert restored.sessions.placements == FIRST
    assert restored.digest() == after(FIRST).digest() != after().digest()
    restored.restore(after().snapshot())
    assert restored.sessions.placements == Placements()


def test_a_configuration_names_an_unusable_zone_or_priority():
    assert load(None, {"COMITIA_ZONE": "北京-1"}, {"priority": 0}).placement == Placement(
        "北京-1", 0
    )
    with pytest.raises(ConfigError, match="COMITIA_ZONE: zone: want a name"):
        load(None, {"COMITIA_ZONE": "a, b"}, {})
    with pytest.raises(ConfigError, match="priority: want 0 to 1000, not -1"):
        load(None, {}, {"priority": -1})
