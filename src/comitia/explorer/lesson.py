"""A lesson: tasks with a question and a goal, which is detected in the events."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from comitia.explorer.cluster_state import ClusterState
from comitia.explorer.session import Action, Scenario, Session, act
from comitia.history.trace import TraceEvent

Goal = Callable[[ClusterState], bool]
MAX_HINT_MOMENTS: Final = 3_000
"""Hints must lead to the goal within this many moments."""


class Text(msgspec.Struct, frozen=True):
    """A text that is the same in both languages."""

    en: str
    zh: str


@dataclass(frozen=True)
class Hint:
    """The next step as soon as `when` is true; `{leader}` and similar words stand for nodes."""

    does: str
    when: Goal


@dataclass(frozen=True)
class Task:
    """One event for the reader to bring about."""

    says: Text
    goal: Goal
    because: Text
    """The lesson of this task."""
    answers: tuple[Text, ...] = ()
    """Guesses to choose from before the attempt."""
    right: int = 0
    hints: tuple[Hint, ...] = ()


@dataclass(frozen=True)
class Lesson:
    """Tasks on one cluster."""

    name: str
    title: Text
    scenario: Scenario
    tasks: tuple[Task, ...]
    before: tuple[Hint, ...] = ()
    """The events before the lesson begins, ..."""
    begins: Goal | None = None
    """... until this was true."""

    def told(self) -> dict[str, Any]:
        """Return the data that the page shows."""
        shown = ("says", "because", "answers", "right")
        tasks = [{name: getattr(task, name) for name in shown} for task in self.tasks]
        return {"name": self.name, "title": self.title, "scenario": self.scenario, "tasks": tasks}

    def reached(self, events: Iterable[TraceEvent]) -> list[int]:
        """Return the events that reached the goals, in order, up to the first goal not reached."""
        progress = LessonProgress(self)
        for event in events:
            progress.take(event)
        return progress.reached

    def start(self) -> tuple[list[Action], int]:
        """Return the actions before the lesson begins, and the moment at which it begins."""
        actions, moments = self._follow(0)
        return actions, moments[0]

    def solution(self) -> tuple[list[Action], list[int]]:
        """Return actions that reach every goal, and the moments at which the lesson begins and the
        goals are reached.
        """
        return self._follow(len(self.tasks))

    def _follow(self, tasks: int) -> tuple[list[Action], list[int]]:
        """Follow the hints until this many goals are reached."""
        session = Session(self.scenario)
        stage, progress, done, seen = session.at(0), LessonProgress(self), list[Action](), 0
        coming, moments = list(self.before), list[int]()
        while stage.moment < MAX_HINT_MOMENTS:
            for event in stage.told[seen:]:
                if progress.take(event):
                    moments.append(stage.moment)
                    at = len(progress.reached)
                    coming = list(self.tasks[at].hints) if at < len(self.tasks) else []
            seen = len(stage.told)
            if len(moments) > tasks:
                return done, moments
            if coming and coming[0].when(progress.scene):
                text = coming.pop(0).does.format(**progress.scene.names())
                done.append(Action.parse(f"{stage.moment} {text}"))
                act(stage, session.protocol, done[-1])
            elif not stage.go_on():
                break
        way = "; ".join(map(str, done))
        raise AssertionError(f"{self.name}: {len(progress.reached)} goals reached by {way}")


class LessonProgress:
    """A reader's progress in a lesson."""

    def __init__(self, lesson: Lesson) -> None:
        self.lesson, self.scene = lesson, ClusterState()
        self.begun = False
        self.reached: list[int] = []
        """The events that reached the goals, in their order."""

    def take(self, event: TraceEvent) -> bool:
        """Apply `event`; return whether another task begins with it."""
        scene, lesson = self.scene, self.lesson
        scene.take(event)
        if not self.begun:
            self.begun = another = lesson.begins is None or lesson.begins(scene)
        else:
            at = len(self.reached)
            another = at < len(lesson.tasks) and lesson.tasks[at].goal(scene)
            if another:
                self.reached.append(event.i)
        if another:
            scene.next_task()
        return another
