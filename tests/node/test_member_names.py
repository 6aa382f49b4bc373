"""A machine has one name, whatever the ID of its disk is."""

import pytest

from comitia.node.config import Config, ConfigError
from comitia.node.member_names import (
    free_number,
    is_handed_out,
    member_called,
    name_number,
    next_id,
    with_ids,
    with_names,
)
from comitia.node.storage.identity import read_or_create
from comitia.node.storage.node_id_change import renumbered


@pytest.mark.parametrize("number", [1, 2, 1001, 2146])
def test_each_disk_of_a_machine_gets_a_new_id_that_contains_its_name(number):
    used = [number]
    while (id := next_id(number, used[-1:])) is not None:
        used.append(id)
    assert len(set(used)) == 1000 and set(map(name_number, used)) == {number}
    assert free_number(used) == number + 1


@pytest.mark.parametrize("number", [2148, 167_772_161])
def test_a_name_that_no_reservable_id_could_contain_gets_none(number):
    assert next_id(number, [number]) is None


def test_an_id_that_an_older_leader_hands_out_is_no_other_machines():
    assert not any(is_handed_out(next_id(2, ()) + step) for step in range(1, 1000))


def test_a_free_name_is_never_an_id_that_the_cluster_hands_out():
    assert not is_handed_out(free_number([2_001_999]))


@pytest.mark.parametrize("members", [(1, 2_001_000), (2, 2_001_000), (2_001_000, 2_003_000)])
def test_whatever_is_printed_can_be_typed_and_means_the_same_member(members):
    for id in members:
        assert member_called(int(with_names(f"n{id}", members)[1:]), members) == id


def test_a_quorum_system_is_written_and_shown_with_names():
    stored = with_ids("n1*n2 + n2*n12", (1, 2_002_000, 12))
    assert stored == "n1*n2002000 + n2002000*n12" and with_names(stored) == "n1*n2 + n2*n12"


def test_only_a_node_with_data_starts_under_an_id_that_the_cluster_hands_out(tmp_path):
    config = Config(node=2_001_000, data=str(tmp_path))
    with pytest.raises(ConfigError, match="a new disk of n2"):
        renumbered(config)
    read_or_create(tmp_path)
    assert renumbered(config).node == 2_001_000
