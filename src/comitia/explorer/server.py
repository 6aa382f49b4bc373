"""The HTTP routes of the explorer."""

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
from comitia.explorer.session import MAX_MOMENTS, Action, Scenario, Session
from comitia.explorer.trace_to_actions import follow
from comitia.kernel import Protocol
from comitia.node.admin.json_http import error_response, json_response, read_body, reject_cross_site
from comitia.tla.checking.refinement import Refinement

MAX_SESSIONS: Final = 8
BODY_BYTES: Final = 1 << 20
LOOPBACK: Final = "127.0.0.1"


class RunRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The browser's request to simulate `scenario` with `actions`, up to step `moment`."""

    scenario: Scenario
    actions: list[str] = []
    moment: int
    since: int = -1
    """The last moment of this run that the page already has."""
    lesson: str = ""
    """The lesson whose goals are checked."""


class LessonRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The browser's request to open a lesson, or to show the solution of one of its tasks."""

    lesson: str
    task: int | None = None
    """The task whose solution is to be shown; None: open the lesson at its beginning."""


class FollowRequest(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """The browser's request to continue a recorded trace as a live simulation.

    The simulation starts from the state at the trace's step number `moment`.
    """

    moment: int


T = TypeVar("T")
RunReporter = Callable[[ManualSimulation, RunRequest], dict[str, Any]]


class Explorer:
    """The explorer's HTTP application; it caches the simulations that browsers have requested."""

    def __init__(self, about: dict[str, Any], own: Protocol | None = None) -> None:
        """Create the application; `about` is the data that is embedded in its HTML page.

        `own` is a protocol that the user wrote, to offer beside the built-in ones.
        """
        self._about, self._own = about, own
        self._sessions: OrderedDict[bytes, Session] = OrderedDict()
        self._lock = Lock()

    def app(self) -> Starlette:
        """Return the ASGI application, which accepts only requests addressed to localhost."""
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
        """Return the self-contained HTML page."""
        return HTMLResponse(await run_in_threadpool(page, self._about))

    async def run(self, request: Request) -> Response:
        """Simulate the requested run, and return the trace events that the browser still lacks."""
        return await handle_json(request, RunRequest, partial(self._ask, _events))

    async def next(self, request: Request) -> Response:
        """Return the events that can happen next in the requested run.

        The response also says whether the clients' history so far is linearizable.
        """
        return await handle_json(request, RunRequest, partial(self._ask, _choices))

    async def lesson(self, request: Request) -> Response:
        """Handle the browser's request to open a lesson, or to show the lesson's solution.

        The response has the scenario to simulate, the user actions, and the step number to show.
        """
        return await handle_json(request, LessonRequest, _open_lesson)

    async def follow(self, request: Request) -> Response:
        """Convert the recorded trace, up to the requested step, into a live simulation.

        The response has the scenario and the actions that reproduce the trace.
        """
        return await handle_json(request, FollowRequest, self._replay_trace)

    def _replay_trace(self, query: FollowRequest) -> dict[str, Any]:
        if (trace := self._about.get("trace")) is None:
            raise ValueError("this page shows no recording")
        starts, events = trace["starts"], trace["events"]
        if not 0 <= query.moment < len(starts):
            raise ValueError(f"the recording has moments 0 to {len(starts) - 1}")
        end = [*starts, len(events)][query.moment + 1]
        scenario, done, alike = follow(trace["header"], events[:end])
        moment = done[-1].at + 1 if done else 0
        actions = list(map(str, done))
        return {"scenario": scenario, "actions": actions, "moment": moment, "alike": alike}

    def _ask(self, handler: RunReporter, query: RunRequest) -> dict[str, Any]:
        actions = [Action.parse(text) for text in query.actions]
        key = msgspec.json.encode(query.scenario)
        with self._lock:
            session = self._sessions.get(key)
            if session is None:
                mine = self._own is not None and self._own.name == query.scenario.protocol
                session = Session(query.scenario, self._own if mine else None)
                self._sessions[key] = session
                if len(self._sessions) > MAX_SESSIONS:
                    self._sessions.popitem(last=False)
            self._sessions.move_to_end(key)
            return handler(session.at(min(query.moment, MAX_MOMENTS), actions), query)


async def handle_json(
    request: Request, kind: type[T], handler: Callable[[T], dict[str, Any]]
) -> Response:
    """Decode the JSON body of `request` as `kind`, and pass it to `handler` in a thread.

    Respond with the handler's result as JSON, or with status 400 if it raises ValueError.
    """
    query = await body(request, kind)
    if isinstance(query, Response):
        return query
    try:
        return json_response(await run_in_threadpool(handler, query))
    except ValueError as error:
        return error_response(400, str(error))


def _open_lesson(query: LessonRequest) -> dict[str, Any]:
    lesson = lessons.named(query.lesson)
    if query.task is None:
        actions, moment = lesson.start()
    else:
        actions, moments = lesson.solution()
        moment = moments[min(query.task, len(moments) - 1)]
    return {"scenario": lesson.scenario, "actions": list(map(str, actions)), "moment": moment}


def _events(simulation: ManualSimulation, query: RunRequest) -> dict[str, Any]:
    starts = simulation.starts[query.since + 1 :]
    lesson = lessons.named(query.lesson) if query.lesson else None
    return {
        "moment": simulation.moment,
        "starts": starts,
        "events": simulation.told[starts[0] :] if starts else [],
        "over": simulation.moment < query.moment or simulation.broken is not None,
        "reached": lesson.reached(simulation.told) if lesson else [],
        "usual": _solution_moments(query.lesson) if lesson else [],
    }


@cache
def _solution_moments(lesson: str) -> list[int]:
    """Solve `lesson` automatically, and return a list of simulation step numbers.

    The first is the step at which the lesson begins.  The others are the steps at which its tasks
    are completed.
    """
    return lessons.named(lesson).solution()[1]


def _choices(simulation: ManualSimulation, query: RunRequest) -> dict[str, Any]:
    verdict = simulation.verdict()
    refinement = next(
        (each for each in simulation.monitor.late if isinstance(each, Refinement)), None
    )
    return {
        "specification": refinement and refinement.shown(simulation.hosts),
        "choices": simulation.choices(),
        "unsynced": {
            id: len(host.pending) for id, host in simulation.hosts.items() if host.pending
        },
        "verdict": {"ok": verdict.ok, "text": str(verdict)},
    }


async def body(request: Request, kind: type[T]) -> T | Response:
    """Return the JSON body of `request` decoded as `kind`, or an error response."""
    text = reject_cross_site(request) or await read_body(request, BODY_BYTES)
    if isinstance(text, Response):
        return text
    try:
        return msgspec.json.decode(text, type=kind)
    except msgspec.MsgspecError as error:
        return error_response(400, str(error))


def listen_on(port: int | None) -> socket.socket:
    """Return a socket that listens on `port` of the loopback address; None: any free port.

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
    """Return a socket that listens on `port`.  Raises OSError if that port is taken.

    If `port` is None, use the port `usual`, or any free port if `usual` is taken.
    """
    try:
        return listen_on(port or usual)
    except OSError:
        if port is not None:
            raise
        return listen_on(None)


def server(app: Starlette) -> uvicorn.Server:
    """Return a quiet uvicorn server for `app`; start it with `run(sockets=[listener])`."""
    return uvicorn.Server(
        uvicorn.Config(app, log_level="warning", access_log=False, lifespan="off", ws="none")
    )
