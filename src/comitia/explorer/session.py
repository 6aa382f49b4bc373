"""A seed and the actions of a person: they determine all events.

To go back, or to try an alternative in the past, the session repeats the run.  It keeps copies of
the run every few moments, so that this never takes long.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, Self

import msgspec

from comitia import protocols
from comitia.explorer.manual_simulation import ImpossibleAction, ManualSimulation, start_simulation
from comitia.explorer.optional_rules import without
from comitia.kernel import NodeId, Protocol
from comitia.sim.host import Host
from comitia.sim.run import Settings

CHECKPOINT_INTERVAL: Final = 100
"""The number of moments between two copies."""
MAX_CHECKPOINTS: Final = 600
MAX_MOMENTS: Final = 20_000
"""The limit for the length of a run: nobody looks at longer ones."""


class Scenario(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of a run, before any action of a person."""

    protocol: str
    seed: int = 1
    nodes: int | None = None
    """None: the number that shows the protocol best."""
    liars: int = 0
    attacks: tuple[str, ...] = ()
    """The attacks of lying members; empty: the seed draws them."""
    delay: int = 10
    """The least time that a message takes, in ms."""
    loss: int = 0
    """The number of messages in 100 that get lost."""
    options: dict[str, Any] = {}
    """Options of the protocol."""
    without: str = ""
    """A rule of the protocol that all nodes ignore; see `optional_rules.py`."""


class Action(NamedTuple):
    """A person's action after `at` moments: it is the next one."""

    at: int
    verb: str
    arguments: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read `40 crash 1`.  Raises ValueError."""
        at, *words = text.split() or [""]
        if not at.isdecimal() or not words:
            raise ValueError(f"{text!r} is no action; write MOMENT VERB ..., as in: 40 crash 1")
        if words[0] not in ACTIONS:
            raise ValueError(f"nobody can {words[0]!r}; there are: {', '.join(ACTIONS)}")
        return cls(int(at), words[0], tuple(words[1:]))

    def __str__(self) -> str:
        return " ".join((str(self.at), self.verb, *self.arguments))


class Session:
    """All runs of one scenario."""

    def __init__(self, scenario: Scenario, protocol: Protocol | None = None) -> None:
        """`protocol` is the user's own, if given.  Raises ValueError for an impossible cluster."""
        self.scenario = scenario
        try:
            self.protocol = protocol or protocols.load(scenario.protocol)
        except LookupError as error:
            raise ValueError(str(error)) from error
        if scenario.without:
            self.protocol = without(self.protocol, scenario.without)
        self._kept: dict[tuple[int, tuple[Action, ...]], ManualSimulation] = {}
        self._last: tuple[tuple[Action, ...], ManualSimulation] | None = None
        self._keep((), self._opened())

    def _opened(self) -> ManualSimulation:
        asked, protocol = self.scenario, self.protocol
        nodes = asked.nodes or protocol.look.nodes
        if not 1 <= nodes <= 9 or not 0 <= asked.liars <= nodes:
            raise ValueError("a page shows 1 to 9 nodes, and no more liars than nodes")
        if not 0 <= asked.loss <= 100 or not 0 <= asked.delay <= 10_000:
            raise ValueError("loss is 0 to 100 in 100, delay 0 to 10000 ms")
        voters = tuple(range(1, nodes + 1))
        try:
            for id in voters:
                protocol.make(id, voters, **asked.options)
        except (TypeError, ValueError) as error:
            raise ValueError(f"no cluster of {protocol.name} can be made so: {error}") from error
        lies = protocol.lies
        if asked.liars and lies is None:
            raise ValueError(f"{protocol.name} bears no member that lies")
        for name in asked.attacks:
            if lies is None or name not in lies.attacks:
                raise ValueError(
                    f"no attack {name!r}; there are: {', '.join(lies.attacks if lies else ())}"
                )
        settings = Settings(
            faults=(),
            nodes=nodes,
            clients=0,
            options=asked.options,
            liars=asked.liars,
            attacks=asked.attacks,
        )
        return start_simulation(protocol, asked.seed, settings, asked.delay, asked.loss)

    def at(self, moment: int, actions: Sequence[Action] = ()) -> ManualSimulation:
        """Return the run after `moment` moments, which include these `actions`.

        The caller may only look at the run, which stays unchanged until the next call.  It is
        shorter if no further event is possible.  Raises ValueError for an impossible action.
        """
        if not 0 <= moment <= MAX_MOMENTS:
            raise ValueError(f"a run has 0 to {MAX_MOMENTS} moments, not {moment}")
        done = tuple(sorted((a for a in actions if a.at < moment), key=lambda a: a.at))
        stage = self._nearest(moment, done)
        coming = [action for action in done if action.at >= stage.moment]
        while stage.moment < moment:
            if coming and coming[0].at == stage.moment:
                act(stage, self.protocol, coming.pop(0))
            elif not stage.go_on():
                break
            if stage.moment % CHECKPOINT_INTERVAL == 0:
                self._keep(done, stage.copy())
        if coming:
            raise ImpossibleAction(f"{coming[0]}: the run was over before")
        self._last = done, stage
        return stage

    def _keep(self, actions: Sequence[Action], stage: ManualSimulation) -> None:
        before = tuple(action for action in actions if action.at < stage.moment)
        self._kept[stage.moment, before] = stage
        if len(self._kept) > MAX_CHECKPOINTS:
            oldest = next(key for key in self._kept if key[0])
            del self._kept[oldest]

    def _nearest(self, moment: int, actions: tuple[Action, ...]) -> ManualSimulation:
        """Return our own run that is nearest to the wanted moment on this path."""

        def leads(reached: int, done: tuple[Action, ...]) -> bool:
            return reached <= moment and done == tuple(a for a in actions if a.at < reached)

        reached = [key for key in self._kept if leads(*key)]
        best = max(reached, key=lambda key: key[0])
        if self._last is not None:
            (done, stage), self._last = self._last, None
            if stage.moment >= best[0] and leads(stage.moment, done):
                return stage  # goes on where it stopped
        return self._kept[best].copy()


# The actions of a person.


def act(stage: ManualSimulation, protocol: Protocol, action: Action) -> None:
    """Carry out `action` as the next moment.  Raises ValueError, without effect, if impossible."""
    if stage.broken is not None:
        raise ImpossibleAction("an invariant is violated: go back to a moment before that")
    before, does = len(stage.told), ACTIONS[action.verb]
    text = " ".join((action.verb, *action.arguments))
    try:
        inspect.signature(does).bind(stage, protocol, *action.arguments)
    except TypeError as error:
        words = " ".join(name.upper() for name in list(inspect.signature(does).parameters)[2:])
        raise ImpossibleAction(f"{text!r} is no action; write: {action.verb} {words}") from error
    try:
        does(stage, protocol, *action.arguments)
    except ValueError as error:
        raise ImpossibleAction(f"{text}: {error}") from error
    stage.starts.append(before)


def _host(stage: ManualSimulation, name: str) -> Host:
    number = name.removeprefix("n")
    if not number.isdecimal() or int(number) not in stage.hosts:
        raise ImpossibleAction(f"there is no node {name}")
    return stage.hosts[int(number)]


def _up(stage: ManualSimulation, name: str) -> Host:
    host = _host(stage, name)
    if host.node is None:
        raise ImpossibleAction(f"n{host.id} is down")
    return host


def _integer(text: str) -> int:
    if not text.removeprefix("-").isdecimal():
        raise ImpossibleAction(f"{text} is no whole number")
    return int(text)


def _links(stage: ManualSimulation, sides: tuple[str, ...]) -> list[tuple[NodeId, NodeId]]:
    """Return every link from the first side to the second, from the third to the fourth, ..."""
    if len(sides) % 2:
        raise ImpossibleAction("name two sides, as in 1,2 3")
    ids = [[_host(stage, name).id for name in side.split(",")] for side in sides]
    pairs = zip(ids[::2], ids[1::2], strict=True)
    return [(a, b) for here, there in pairs for a in here for b in there if a != b]


def _crash(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    host = _up(stage, node)
    stage.crash(host, len(host.pending))


def _lose(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    stage.crash(_up(stage, node), 0)


def _start(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    host = _host(stage, node)
    if host.node is not None:
        raise ImpossibleAction(f"n{host.id} is up")
    stage.stopped[host.id] = 0
    stage.guard(lambda: stage.start(host))


def _pause(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    stage.pause(_up(stage, node), True)


def _resume(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    stage.pause(_up(stage, node), False)


def _stall(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    stage.stall(_up(stage, node), True)


def _flush(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    stage.stall(_up(stage, node), False)


def _sync(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    stage.sync_now(_up(stage, node))


def _clock(stage: ManualSimulation, protocol: Protocol, node: str, ms: str) -> None:
    stage.chaos.jump(_up(stage, node), _integer(ms) * 1000)


def _lie(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    if protocol.lies is None:
        raise ImpossibleAction(f"{protocol.name} bears no member that lies")
    stage.turn(_host(stage, node), protocol.lies)


def _cut(stage: ManualSimulation, protocol: Protocol, here: str, there: str, *more: str) -> None:
    links = _links(stage, (here, there, *more))
    stage.cut([*links, *((b, a) for a, b in links)])


def _oneway(stage: ManualSimulation, protocol: Protocol, here: str, there: str, *more: str) -> None:
    stage.cut(_links(stage, (here, there, *more)))


def _degrade(how: str) -> Callable[..., None]:
    def wear(
        stage: ManualSimulation, protocol: Protocol, here: str, there: str, *more: str
    ) -> None:
        links = _links(stage, (here, there, *more))
        stage.wear([*links, *((b, a) for a, b in links)], how)

    return wear


def _heal(stage: ManualSimulation, protocol: Protocol, *sides: str) -> None:
    links = _links(stage, sides)
    stage.mend([*links, *((b, a) for a, b in links)])


def _write(stage: ManualSimulation, protocol: Protocol, node: str, key: str = "x") -> None:
    stage.guard(lambda: stage.client_asks(_host(stage, node), "write", key, protocol))


def _read(stage: ManualSimulation, protocol: Protocol, node: str, key: str = "x") -> None:
    stage.guard(lambda: stage.client_asks(_host(stage, node), "read", key, protocol))


def _begin(stage: ManualSimulation, protocol: Protocol, node: str) -> None:
    request = protocol.look.begins
    if request is None:
        raise ImpossibleAction(f"nobody begins anything in {protocol.name}")
    host = _up(stage, node)
    stage.guard(lambda: stage.request(host, request))


def _deliver(stage: ManualSimulation, protocol: Protocol, message: str) -> None:
    stage.deliver_now(_integer(message))


def _fire(stage: ManualSimulation, protocol: Protocol, node: str, timer: str) -> None:
    stage.fire_now(_up(stage, node), timer)


def _drop(stage: ManualSimulation, protocol: Protocol, message: str) -> None:
    stage.drop(_integer(message))


def _repeat(stage: ManualSimulation, protocol: Protocol, message: str) -> None:
    stage.repeat(_integer(message))


def _delay(stage: ManualSimulation, protocol: Protocol, message: str, ms: str) -> None:
    stage.hold_up(_integer(message), _integer(ms) * 1000)


ACTIONS: Final[Mapping[str, Callable[..., None]]] = {
    "crash": _crash,
    "lose": _lose,
    "start": _start,
    "pause": _pause,
    "resume": _resume,
    "stall": _stall,
    "flush": _flush,
    "sync": _sync,
    "clock": _clock,
    "lie": _lie,
    "cut": _cut,
    "oneway": _oneway,
    "heal": _heal,
    "slow": _degrade("slow"),
    "lossy": _degrade("lossy"),
    "double": _degrade("double"),
    "fine": _degrade("fine"),
    "write": _write,
    "read": _read,
    "begin": _begin,
    "deliver": _deliver,
    "fire": _fire,
    "drop": _drop,
    "repeat": _repeat,
    "delay": _delay,
}
"""By name, as in `40 crash 1`; `docs/explorer.md` describes each."""


def play(
    protocol: str | Protocol, *, moments: int, actions: str = "", **scenario: Any
) -> ManualSimulation:
    """Return the run of `protocol` after this many moments, for a test.

    A name stands for one of the protocols that come with Comitia.  `actions` are lines such as `40
    crash 1`; the other arguments are those of `Scenario`.
    """
    own = protocol if isinstance(protocol, Protocol) else None
    name = protocol if isinstance(protocol, str) else protocol.name
    session = Session(Scenario(protocol=name, **scenario), own)
    done = [Action.parse(line) for line in actions.splitlines() if line.strip()]
    return session.at(moments, done)
