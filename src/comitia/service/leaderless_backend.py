"""The backend for a protocol without leader and log: every command is a request.

Any member serves any command by itself, so the loss of one only affects its own clients.  Commands
that a client sends together are requested at once, each independently; those for one key keep their
order.  The client gets each reply as soon as all earlier ones are there, since some clients close a
connection that is silent for some seconds.  A command without an answer in `deadline_ms` is given
up, and its outcome is unknown; later commands of the same client that were not requested yet are
refused.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol, cast

from comitia.kernel import Node, Request
from comitia.machines.reply import Reply
from comitia.machines.state_machine import Command
from comitia.node.application import HostAPI
from comitia.node.config import TIMEOUT_MS
from comitia.service.backend import NO_MEMBER, BaseService, ignore_replies, is_member
from comitia.service.outcome import (
    FailedOutcomes,
    NotExecuted,
    Outcome,
    Reason,
    ReplyCallback,
    Unknown,
)
from comitia.system.periodic import PeriodicTimer

MAX_REQUESTS = 200
"""The most requests under way at a time: few enough for a slow machine to answer in time, and fewer
than protocols accept for one key, since commands behind a refused one must not be executed.
"""
SHARE = 10
"""The commands requested for one client before it is another's turn."""
LATE_MS = 60_000
"""A request that was given up counts as under way for this long, if it is never answered."""
CHECK_S = 0.25
"""How often the member searches for expired keys."""

UNKNOWN = Unknown(
    "no quorum answered in time; the command may have been executed, or may still be, once; read "
    "before you repeat it"
)
NO_QUORUM = NotExecuted(Reason.NO_QUORUM, "no quorum answers; try again")


class RegisterAdapter(Protocol):
    """Turns commands into requests; see `comitia.frontends.redis.leaderless_commands`."""

    @property
    def supported_level(self) -> int:
        """Return the feature level of this version."""

    @property
    def level(self) -> int:
        """Return the feature level that the registers may need."""

    def usable(self, known: int) -> int:
        """Return the feature level that commands may use when all members have reported `known`."""

    def request(self, token: int, args: Command, now_ms: int) -> Request | Reply:
        """Return the request for `args`, or the reply if no request is needed."""

    def reply(self, request: Request, result: Any) -> Reply:
        """Return the reply for the client."""

    def expired(self, node: Node, now_ms: int, most: int) -> list[Command]:
        """Return at most this many commands that remove expired keys."""


class PendingReply:
    """Stands for a reply that is still to come."""


PENDING: Final = PendingReply()


class PendingCall:
    """The commands of one call: `begun` were requested, and `told` have sent their replies."""

    __slots__ = ("begun", "behind", "commands", "done", "replies", "since_ms", "size", "told")

    def __init__(
        self, commands: Sequence[Command], size: int, done: ReplyCallback, since_ms: int
    ) -> None:
        self.commands, self.size, self.done, self.since_ms = commands, size, done, since_ms
        self.replies: list[Outcome | PendingReply] = [PENDING] * len(commands)
        self.begun = self.told = 0
        self.behind: NotExecuted | None = None
        """After a command was given up: the reason why the others will not be requested."""

    def next_told(self) -> list[Reply] | FailedOutcomes:
        """Return the replies to send at this point: those before the first missing one."""
        first, count = self.told, len(self.replies)
        while self.told < count and self.replies[self.told] is not PENDING:
            self.told += 1
        outcomes = cast(list[Reply], self.replies[first : self.told])
        return outcomes if self.behind is None else FailedOutcomes(outcomes, self.behind)


class LeaderlessBackend(BaseService):
    """One member's part."""

    def __init__(self, registers: RegisterAdapter, deadline_ms: int = TIMEOUT_MS) -> None:
        super().__init__(deadline_ms)
        self.registers = registers
        self._waiting: deque[PendingCall] = deque()  # those with commands not requested yet
        self._asked: dict[int, tuple[PendingCall, int, int]] = {}  # by token: (call, place, since)
        self._late: dict[int, int] = {}  # given up, by token, with the time
        self._answered: list[PendingCall] = []  # calls whose next reply has arrived
        self._token = 0
        self._answer_ms = 0  # the time of the protocol's last answer
        self._looking = PeriodicTimer(lambda: CHECK_S, self.look)

    def attach(self, host: HostAPI) -> None:
        super().attach(host)
        self._looking.start()

    def detach(self) -> None:
        self._looking.stop()

    # -- the front door's side: see `Backend` --

    def write(self, commands: Sequence[Command], size: int, done: ReplyCallback) -> None:
        """Make requests for `commands`."""
        self._waiting.append(PendingCall(commands, size, done, self.host.now_ms()))
        self.intake.came(len(commands), size)
        self.host.wake()

    read = write  # a read is a change that changes nothing: it needs its quorum, too

    @property
    def supported_level(self) -> int:
        return self.registers.supported_level

    @property
    def level(self) -> int:
        return self.registers.level

    @property
    def usable(self) -> int:
        return self.registers.usable(self.host.known)

    def facts(self) -> Mapping[str, str | int]:
        """Return the facts that operators need first."""
        return {
            "member": self.host.node.id,
            "bytes_in_flight": self.intake.size,
            "requests_in_flight": len(self._asked),
        }

    def _settle(self, together: PendingCall, place: int, reply: Outcome) -> None:
        together.replies[place] = reply
        if place == together.told:
            self._answered.append(together)

    def _cut(self, together: PendingCall, behind: NotExecuted) -> None:
        """One of its commands was given up: refuse those that were not requested yet."""
        if together.behind is None:
            together.behind = behind
            for place in range(together.begun, len(together.commands)):
                self._settle(together, place, behind)
            self.intake.waiting -= len(together.commands) - together.begun
            together.begun = len(together.commands)

    def _tell(self) -> None:
        answered, self._answered = self._answered, []
        for together in answered:
            replies = together.next_told()
            if together.told == len(together.replies):
                self.intake.answered(len(together.replies), together.size)
                self._count(together)
            together.done(replies)

    def _count(self, together: PendingCall) -> None:
        """Count the answered commands of `together`, whose time cannot be divided among members."""
        replies = cast(list[Reply], together.replies)
        self.stats.answered(together.commands, replies, 0, reads=False)
        if self.stats.monitor is not None:
            asker = getattr(together.done, "__self__", None)
            self.stats.monitor([(command, asker) for command in together.commands])

    # -- the host's side: see `Application` --

    def requests(self) -> list[Request]:
        """Return the requests made since the last turn, as far as there is room.

        Each request has a timestamp: until the time is known, all of them wait.
        """
        requests: list[Request] = []
        while self._waiting and self._has_room():
            now_ms = self.host.now_ms()
            together = self._waiting.popleft()
            if self.no_writes is not None:
                self._cut(together, self.no_writes)
            for _ in range(min(SHARE, len(together.commands) - together.begun)):
                if (request := self._next(together, now_ms)) is not None:
                    requests.append(request)
            if together.begun < len(together.commands):
                self._waiting.append(together)
        return requests

    def _has_room(self) -> bool:
        return self.host.timed and len(self._asked) + len(self._late) < MAX_REQUESTS

    def _next(self, together: PendingCall, now_ms: int) -> Request | None:
        """Return the request for the next command of `together`, if it needs one."""
        place = together.begun
        together.begun += 1
        self.intake.waiting -= 1
        self._token += 1
        request = self.registers.request(self._token, together.commands[place], now_ms)
        if not isinstance(request, Request):
            self._settle(together, place, request)
            return None
        self._asked[self._token] = (together, place, now_ms)
        return request

    def answered(self, request: Request, result: object) -> None:
        """A command has its result."""
        if (waiting := self._take(request)) is not None:
            together, place, _ = waiting
            self._settle(together, place, self.registers.reply(request, result))

    def refused(self, request: Request, reason: str) -> None:
        """A command had no effect."""
        if (waiting := self._take(request)) is not None:
            together, place, _ = waiting
            refusal = NotExecuted(Reason.BUSY, reason)
            if not is_member(self.host):
                refusal = NO_MEMBER
            self._settle(together, place, refusal)
            self._cut(together, refusal)

    def _take(self, request: Request) -> tuple[PendingCall, int, int] | None:
        """Return the call that waits for `request`; None if it was given up."""
        token = getattr(request, "token", 0)
        self._answer_ms = self.host.now_ms()
        self._late.pop(token, None)
        return self._asked.pop(token, None)

    def after_turn(self) -> None:
        """Send the available replies."""
        super().after_turn()
        if self._answered:
            self._tell()
        if self._waiting and self._has_room():
            self.host.wake()

    # -- time --

    def tick(self, now_ms: int) -> None:
        """Give up the commands that have waited too long."""
        too_old = now_ms - self.intake.deadline_ms
        for token, (together, place, since_ms) in list(self._asked.items()):
            if since_ms > too_old:
                break  # tokens are ordered by time
            del self._asked[token]
            self._late[token] = since_ms
            self._settle(together, place, UNKNOWN)
            self._cut(together, NO_QUORUM)
        if self._answer_ms < too_old:  # otherwise there will be room soon
            for together in self._waiting:
                if together.since_ms < too_old:
                    self._cut(together, NO_QUORUM)
        for token in [token for token, ms in self._late.items() if ms < now_ms - LATE_MS]:
            del self._late[token]
        self._tell()

    def look(self) -> None:
        """Remove expired keys even if no client asks for them."""
        if self.no_writes is None and not self._waiting:
            commands = self.registers.expired(self.host.node, self.host.now_ms(), MAX_REQUESTS)
            if commands:
                self.write(commands, 0, ignore_replies)
