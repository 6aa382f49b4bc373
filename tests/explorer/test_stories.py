"""What the sentences of the stories claim happens in their recorded runs."""

from __future__ import annotations

from typing import Any

import pytest

from comitia.explorer.session import Action, Session
from comitia.explorer.simulated_state import ClusterState
from comitia.explorer.stories import STORIES, paxos, raft
from comitia.explorer.story import Scene, Story


def after(scene: Scene, title: str) -> ClusterState:
    """Return the state at the end of the screen whose English title begins with `title`."""
    recorded, state = scene.record(), ClusterState()
    (screen,) = (each for each in recorded["screens"] if each["title"].en.startswith(title))
    for event in recorded["events"][: [*recorded["starts"], None][screen["last"] + 1]]:
        state.take(event)
    return state


def logs(state: ClusterState) -> list[str]:
    return sorted(
        " ".join(write for entry in state.writes(id) for write in entry) for id in (1, 2, 3)
    )


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_a_story_begins_with_one_node_and_the_laboratory_repeats_its_last_run(story: Story) -> None:
    first, *_, last = story.page_data()["scenes"]
    assert first["scenario"].nodes == 1
    actions = [Action.parse(text) for text in last["actions"]]
    run = Session(last["scenario"]).at(last["screens"][-1]["last"], actions)
    assert run.trace == last["events"] and run.broken is None


@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_a_screen_that_stops_midway_has_messages_in_flight(story: Story) -> None:
    for scene in story.scenes:
        for screen in scene.screens:
            assert not screen.midway or after(scene, screen.title.en).in_flight, screen.title.en


def test_copies_without_a_protocol_disagree() -> None:
    assert set(logs(after(raft.COPIES, "Copies can"))) == {"x=1 x=2 x=3", "x=1 x=3 x=2"}
    state = after(paxos.COPIES, "Three servers")
    assert set(logs(state)) == {op["result"] for op in state.done} == {"x=1", "x=2"}


def test_raft_overwrites_only_the_write_that_it_never_confirmed() -> None:
    assert logs(after(raft.CLUSTER, "The network splits")) == ["x=1", "x=1", "x=1 x=2"]
    split = after(raft.CLUSTER, "The majority carries on")
    assert logs(split) == ["x=1 x=2", "x=1 x=3", "x=1 x=3"] and len(split.leaders()) == 2
    healed = after(raft.CLUSTER, "The network heals")
    assert logs(healed) == ["x=1 x=3"] * 3 and [op["value"] for op in healed.done] == [1, 3]


def test_the_second_proposer_of_paxos_finds_the_value_that_nobody_knew_was_chosen() -> None:
    def of(state: ClusterState, name: str) -> list[Any]:
        return [node[name] for _, node in sorted(state.attributes.items())]

    accepted = after(paxos.CLUSTER, "A majority accepts")
    assert (of(accepted, "max_val"), of(accepted, "chosen")) == (["1", "1", None], [None] * 3)
    end = after(paxos.CLUSTER, "That is Paxos")
    assert of(end, "chosen") == ["1"] * 3
    assert [(op["value"], op["result"]) for op in end.done] == [("2", "1")]
