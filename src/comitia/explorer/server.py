"""The page and its requests: the events until some moment, and the possible next ones."""

from __future__ import annotations

import socket
from collections import OrderedDict
from collections.abc import Callable
from functools import cache, partial
from threading import Lock
from typing import Any, Final, TypeVar

import msgspec
import uvicorn
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.routing import Route

from comitia.explorer import lessons
from comitia.explorer.manual_simulation import ManualSimulation
from comitia.explorer.page import page
from comitia.explorer.recording_replay import follow
from comitia.explorer.session import MAX_MOMENTS, Action, Scenario, Session
from comitia.kernel import Protocol
from comitia.node.admin.json_http import answer, deny, foreign, sent
from comitia.tla.checking.refinement import Refinement

MAX_SESSIONS: Final = 8
BODY_BYTES: Final = 1 << 20
LOOPBACK: Final = "127.0.0.1"


class RunRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """A request of the page."""

    scenario: Scenario
    actions: list[str] = []
    moment: int
    since: int = -1
    """The last moment that the page knows already, on the same path."""
    lesson: str = ""
    """The lesson whose goals are checked."""


class LessonRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The page's request to open a lesson."""

    lesson: str
    task: int | None = None
    """The task to demonstrate; None: the reader solves it."""


class FollowRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The page's request to continue from a moment of its recording."""

    moment: int


T = TypeVar("T")
RunReporter = Callable[[ManualSimulation, RunRequest], dict[str, Any]]


class Explorer:
    """Answers one page, or several."""

    def __init__(self, about: dict[str, Any], own: Protocol | None = None) -> None:
        """`about` is the page's initial data; `own` is a protocol of the user."""
        self._about, self._own = about, own
        self._sessions: OrderedDict[bytes, Session] = OrderedDict()
        self._lock = Lock()

    def app(self) -> Starlette:
        """Return the application, which answers only pages of this machine."""
        return Starlette(
            routes=[
                Route("/", self.page),
                Route("/run", self.run, methods=["POST"]),
                Route("/next", self.next, methods=["POST"]),
                Route("/lesson", self.lesson, methods=["POST"]),
                Route("/follow", self.follow, methods=["POST"]),
            ],
            middleware=[
                Middleware(TrustedHostMiddleware, allowed_hosts=[LOOPBACK, "localhost"]),
            ],
        )

    async def page(self, request: Request) -> Response:
        """Return everything that a browser needs."""
        return HTMLResponse(await run_in_threadpool(page, self._about))

    async def run(self, request: Request) -> Response:
        """Return the events since the moment that the page knows."""
        return await handle_json(request, RunRequest, partial(self._ask, _events))

    async def next(self, request: Request) -> Response:
        """Return the possible events at a moment, and the answers of clients until then."""
        return await handle_json(request, RunRequest, partial(self._ask, _choices))

    async def lesson(self, request: Request) -> Response:
        """Return the beginning of a lesson, or one of its tasks with the actions to its goals."""
        return await handle_json(request, LessonRequest, _open_lesson)

    async def follow(self, request: Request) -> Response:
        """A live run that has come as far as the recording at a moment."""
        return await handle_json(request, FollowRequest, self._followed)

    def _followed(self, asked: FollowRequest) -> dict[str, Any]:
        if (trace := self._about.get("trace")) is None:
            raise ValueError("this page shows no recording")
        starts, events = trace["starts"], trace["events"]
        if not 0 <= asked.moment < len(starts):
            raise ValueError(f"the recording has moments 0 to {len(starts) - 1}")
        end = [*starts, len(events)][asked.moment + 1]
        scenario, done, alike = follow(trace["header"], events[:end])
        moment = done[-1].at + 1 if done else 0
        actions = list(map(str, done))
        return {"scenario": scenario, "actions": actions, "moment": moment, "alike": alike}

    def _ask(self, tell: RunReporter, asked: RunRequest) -> dict[str, Any]:
        actions = [Action.parse(text) for text in asked.actions]
        key = msgspec.json.encode(asked.scenario)
        with self._lock:
            session = self._sessions.get(key)
            if session is None:
                mine = self._own is not None and self._own.name == asked.scenario.protocol
                session = Session(asked.scenario, self._own if mine else None)
                self._sessions[key] = session
                if len(self._sessions) > MAX_SESSIONS:
                    self._sessions.popitem(last=False)
            self._sessions.move_to_end(key)
            return tell(session.at(min(asked.moment, MAX_MOMENTS), actions), asked)


async def handle_json(
    request: Request, kind: type[T], tell: Callable[[T], dict[str, Any]]
) -> Response:
    asked = await body(request, kind)
    if isinstance(asked, Response):
        return asked
    try:
        return answer(await run_in_threadpool(tell, asked))
    except ValueError as error:
        return deny(400, str(error))


def _open_lesson(asked: LessonRequest) -> dict[str, Any]:
    lesson = lessons.named(asked.lesson)
    if asked.task is None:
        actions, moment = lesson.start()
    else:
        actions, moments = lesson.solution()
        moment = moments[min(asked.task, len(moments) - 1)]
    return {"scenario": lesson.scenario, "actions": list(map(str, actions)), "moment": moment}


def _events(stage: ManualSimulation, asked: RunRequest) -> dict[str, Any]:
    starts = stage.starts[asked.since + 1 :]
    lesson = lessons.named(asked.lesson) if asked.lesson else None
    return {
        "moment": stage.moment,
        "starts": starts,
        "events": stage.told[starts[0] :] if starts else [],
        "over": stage.moment < asked.moment or stage.broken is not None,
        "reached": lesson.reached(stage.told) if lesson else [],
        "usual": _solution_moments(asked.lesson) if lesson else [],
    }


@cache
def _solution_moments(lesson: str) -> list[int]:
    """Return when a lesson begins, and when whoever follows its hints reaches each goal."""
    return lessons.named(lesson).solution()[1]


def _choices(stage: ManualSimulation, asked: RunRequest) -> dict[str, Any]:
    verdict = stage.verdict()
    refinement = next((each for each in stage.watch.late if isinstance(each, Refinement)), None)
    return {
        "specification": refinement and refinement.shown(stage.hosts),
        "choices": stage.choices(),
        "unsynced": {id: len(host.pending) for id, host in stage.hosts.items() if host.pending},
        "verdict": {"ok": verdict.ok, "text": str(verdict)},
    }


async def body(request: Request, kind: type[T]) -> T | Response:
    """Return the request of the page as a `kind`, or an error response."""
    text = foreign(request) or await sent(request, BODY_BYTES)
    if isinstance(text, Response):
        return text
    try:
        return msgspec.json.decode(text, type=kind)
    except msgspec.MsgspecError as error:
        return deny(400, str(error))


def listen_on(port: int | None) -> socket.socket:
    """Return a socket on `port` of the loopback address; on any free one for None.

    Raises OSError if another program uses it.
    """
    listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind((LOOPBACK, port or 0))
    except OSError:
        listener.close()
        raise
    listener.listen()
    return listener


def listen_with_default(port: int | None, usual: int) -> socket.socket:
    """Return a socket on `port` or, for None, on the `usual` one or any that is free.

    Raises OSError if another program uses `port`.
    """
    try:
        return listen_on(port or usual)
    except OSError:
        if port is not None:
            raise
        return listen_on(None)


def server(app: Starlette) -> uvicorn.Server:
    """Return a server that answers, with `run(sockets=[listener])`, until Ctrl-C."""
    return uvicorn.Server(
        uvicorn.Config(app, log_level="warning", access_log=False, lifespan="off", ws="none")
    )
