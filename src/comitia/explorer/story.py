"""Defines a story: screens of one idea each, which a simulated cluster acts out for the reader.

A story is recorded before the page opens, so the page plays it without a simulator.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from comitia.explorer.lesson import MAX_HINT_MOMENTS, Goal, Hint, Text
from comitia.explorer.session import Action, Scenario, Session, act
from comitia.explorer.simulated_state import ClusterState
from comitia.history.trace import plain
from comitia.kernel import Protocol


@dataclass(frozen=True)
class Screen:
    """One sentence, and the part of a run that shows it: from the previous screen to `until`."""

    title: Text
    says: Text
    """Placeholders such as `{leader}` are filled in from `ClusterState.names` at `until`."""
    does: tuple[Hint, ...] = ()
    until: Goal | None = None
    """The screen ends when its actions are done and this holds; None: right after its actions."""
    reveals: str = ""
    """What the picture shows from this screen on: `roles`, `epochs` or `timers`."""
    midway: bool = False
    """Whether the picture goes on until the messages in flight are halfway, so they can be read."""


@dataclass(frozen=True)
class Scene:
    """Consecutive screens of one run."""

    scenario: Scenario
    screens: tuple[Screen, ...]
    begins: Goal | None = None
    """The condition on which the first screen begins; None: at once."""
    protocol: Protocol | None = None
    """The protocol to run, if `scenario` names none that is built in."""

    def record(self) -> dict[str, Any]:
        """Simulate the scene, and return its trace and screens as JSON data for the page."""
        session = Session(self.scenario, self.protocol)
        run, state, done = session.at(0), ClusterState(), list[Action]()
        timers: list[list[tuple[int | None, str, int]]] = []

        def observe() -> None:
            for event in run.trace[run.starts[-1] :]:
                state.take(event)
            timers.append([(c.node, c.what, c.due) for c in run.choices() if c.kind == "fire"])

        def play(hints: tuple[Hint, ...], until: Goal | None) -> None:
            coming = list(hints)
            while coming or (until is not None and not until(state)):
                if coming and coming[0].when(state):
                    text = coming.pop(0).does.format(**state.names())
                    done.append(Action.parse(f"{run.moment} {text}"))
                    act(run, session.protocol, done[-1])
                elif run.moment >= MAX_HINT_MOMENTS or not run.advance():
                    raise AssertionError(f"screen {len(screens) + 1} of the scene never ends")
                observe()

        screens: list[dict[str, Any]] = []
        observe()
        play((), self.begins)
        for screen in self.screens:
            first = run.moment
            state.next_task()
            play(screen.does, screen.until)
            names = state.names()
            says = Text(screen.says.en.format(**names), screen.says.zh.format(**names))
            shown = {"title": screen.title, "says": says, "reveals": screen.reveals}
            screens.append({**shown, "midway": screen.midway, "first": first, "last": run.moment})
        return {
            "scenario": self.scenario,
            "look": plain(session.protocol.appearance),
            "actions": list(map(str, done)),
            "events": run.trace,
            "starts": run.starts,
            "timers": timers,
            "screens": screens,
        }


@dataclass(frozen=True)
class Story:
    """A first introduction to a protocol.  The laboratory continues the run of its last scene."""

    name: str
    title: Text
    scenes: tuple[Scene, ...]

    def page_data(self) -> dict[str, Any]:
        """Return the recorded story as JSON data for the page."""
        scenes = [scene.record() for scene in self.scenes]
        return {"name": self.name, "title": self.title, "scenes": scenes}
