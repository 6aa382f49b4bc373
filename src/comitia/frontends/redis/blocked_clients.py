"""Clients that wait until a key is filled, as with BLPOP.

Only a client's own member knows that it waits.  Whenever one of its keys was filled, the member
tries its command again, through the log if it removes an element: for as many clients at a time as
there are elements, in the order of their arrival.  A client that comes too late, because one of
another member was faster, keeps its place.  So each element is delivered once, and never to a
client that has gone, unless it left while its command was under way.

A client may only be told that there is no element if that is true: when its command arrives, and
this member sees no element, the cluster is asked.  Clients do not notice a change of leader:
commands that were certainly not executed are tried again.  A member that is cut off disconnects its
waiting clients, as it does subscribers, so that they can wait at a member that gets elements.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from time import monotonic
from typing import Protocol, cast

from comitia.frontends.redis.event_dispatch import DatabaseEvents
from comitia.machines.redis.command_spec import Command
from comitia.machines.redis.databases import with_database
from comitia.machines.redis.key_listeners import BatchEvents, DatabaseKey
from comitia.machines.reply import NULL_ARRAY, Failure, Reply
from comitia.machines.state_machine import Command as Args
from comitia.service.backend import Backend
from comitia.service.command_stats import CommandStats
from comitia.service.outcome import FailedOutcomes, NotExecuted, Reason

RETRY_S = 0.1
"""The pause before the cluster is asked again: it had no leader, or served another client."""
CHECK_S = 5.0
"""How often the cluster is asked for a waiting client: the node may have been removed."""
CUT_OFF_S = 10.0
"""How long the cluster may leave all questions unanswered before waiting clients must leave."""
POLL_S = 0.25
"""How often all commands are tried, if the backend does not report which keys were filled."""

Replies = Sequence[Reply] | FailedOutcomes
UnblockCallback = Callable[[Replies | None], None]
"""Called with the reply; None if there is none, because the client was to leave."""


class BlockingOwner(Protocol):
    """The interface to the port whose clients wait."""

    @property
    def backend(self) -> Backend:
        """Return the backend that executes their commands."""

    @property
    def db_events(self) -> DatabaseEvents | None:
        """Return the source of changes, if there is one."""

    @property
    def level(self) -> int:
        """The feature level that the backend has been seen to execute."""

    @property
    def stats(self) -> CommandStats:
        """Return the figures about clients' commands."""


class BlockedClient:
    """A waiting client, and its command."""

    __slots__ = (
        "answered",
        "args",
        "busy",
        "command",
        "confirmed_empty",
        "end",
        "ended",
        "executing",
        "needs_level",
        "number",
        "places",
        "rivals",
        "timer",
        "writes",
    )  # fmt: skip

    def __init__(
        self, command: Command, args: Args, number: int, answered: UnblockCallback
    ) -> None:
        assert command.waits is not None
        self.command, self.args = command, args
        self.number, self.answered = number, answered
        self.writes = command.writes
        self.needs_level = False
        """Whether the log does not say yet that all members know the command; the next write
        will.
        """
        self.places = list(dict.fromkeys((number, key) for key in command.waits.keys(args)))
        self.rivals = command.waits.contention_group(args)
        self.timer: asyncio.TimerHandle | None = None
        self.busy = self.executing = False
        """Whether the cluster is being asked about the command, and whether it is to execute it."""
        self.confirmed_empty = False
        """Whether the cluster has said that there is no element."""
        self.end: Replies | None = None
        """The answer if there is still no element when its time is up."""
        self.ended = False


class BlockedClients:
    """The waiting clients of a port."""

    def __init__(self, server: BlockingOwner) -> None:
        self._server = server
        self._backend = server.backend
        self._db_events = server.db_events
        self._pause_s = POLL_S if self._db_events is None else CHECK_S
        self._waiters: dict[BlockedClient, None] = {}  # in order of arrival, as in all below
        # By key: groups of clients that compete for its elements.
        self._queues: dict[DatabaseKey, dict[Hashable, dict[BlockedClient, None]]] = {}
        self._new: list[BlockedClient] = []
        self._marked: dict[DatabaseKey, None] = {}  # the places to check
        self._serve_scheduled = self._checking = False  # whether a check is scheduled
        self._unanswered_s: float | None = None  # since when the cluster has answered no question

    def __len__(self) -> int:
        """Return how many clients wait, without those whose first question is still open."""
        return sum([waiter.confirmed_empty for waiter in self._waiters])

    def enter(
        self, command: Command, args: Args, number: int, ms: int, answered: UnblockCallback
    ) -> BlockedClient:
        """Execute a command of database `number`, or wait for `ms` until that is possible; 0: for
        ever.

        `answered` is not called before this returns.
        """
        waiter = BlockedClient(command, args, number, answered)
        waiter.needs_level = self._server.level < command.level
        if not self._waiters and self._db_events is not None:
            self._db_events.listen(self._on_batch)
        self._waiters[waiter] = None
        for place in waiter.places:
            self._queues.setdefault(place, {}).setdefault(waiter.rivals, {})[waiter] = None
        loop = asyncio.get_running_loop()
        if ms:
            waiter.timer = loop.call_later(ms / 1000, self.end, waiter, [NULL_ARRAY])
        if not self._checking:
            self._checking = True
            loop.call_later(self._pause_s, self._check)
        self._new.append(waiter)
        self._mark(waiter.places)
        return waiter

    def end(self, waiter: BlockedClient, reply: Replies) -> None:
        """End the wait: answer `reply`, unless there is an element for the client after all."""
        waiter.end = reply
        if waiter.confirmed_empty and not waiter.busy:
            self._finish(waiter, reply)
        else:
            self._ask(waiter)

    def leave(self, waiter: BlockedClient) -> None:
        """The client has gone, or must go: only a command under way is still answered."""
        waiter.end = []
        if not waiter.executing:
            self._finish(waiter, [])

    def _finish(self, waiter: BlockedClient, replies: Replies) -> None:
        waiter.ended = True
        if waiter.timer is not None:
            waiter.timer.cancel()
        del self._waiters[waiter]
        for place in waiter.places:
            queues = self._queues[place]
            del queues[waiter.rivals][waiter]
            if not queues[waiter.rivals]:
                del queues[waiter.rivals]
            if not queues:
                del self._queues[place]
        if not self._waiters:
            self._unanswered_s = None
            if self._db_events is not None:
                self._db_events.listen(None)
        waiter.answered(replies or None)

    # -- events --

    def _on_batch(self, news: BatchEvents) -> None:
        """A batch is over."""
        queues = self._queues
        if news.missed:
            self._mark(queues)
        else:
            self._mark(place for place in news.touched if place in queues)
            self._mark(place for place in queues if place[0] in news.replaced)

    def _check(self) -> None:
        """Check on the clients that wait."""
        self._checking = bool(self._waiters)
        if not self._checking:
            return
        if self._db_events is None:
            self._mark(self._queues)
        else:
            self._ask(next(iter(self._waiters)))
        asyncio.get_running_loop().call_later(self._pause_s, self._check)

    def _mark(self, places: Iterable[DatabaseKey]) -> None:
        """Check `places`, and new clients, once no batch is being executed."""
        self._marked.update(dict.fromkeys(places))
        if not self._serve_scheduled and (self._marked or self._new):
            self._serve_scheduled = True
            asyncio.get_running_loop().call_soon(self._serve_marked)

    def _serve_marked(self) -> None:
        self._serve_scheduled = False
        marked, self._marked = self._marked, {}
        for place in marked:
            for queue in [*self._queues.get(place, {}).values()]:
                self._serve(queue)
        new, self._new = self._new, []
        for waiter in new:
            self._ask(waiter)

    def _serve(self, queue: dict[BlockedClient, None]) -> None:
        """Try as many commands as there are elements."""
        trying = 0
        refused: list[tuple[BlockedClient, Failure]] = []
        for waiter in queue:
            if waiter.busy:
                trying += waiter.executing
                continue
            served = self._available(waiter)
            if isinstance(served, Failure):
                if waiter.confirmed_empty:
                    refused.append((waiter, served))
            elif served > trying:
                trying += 1
                self._try(waiter)
            else:
                break
        for waiter, failure in refused:
            name = waiter.args[0]
            self._server.stats.count(name, 1, 0.0)  # the backend does not know the keys
            self._server.stats.failed(name, failure)
            self._finish(waiter, [failure])

    def _available(self, waiter: BlockedClient) -> int | Failure:
        """Return how many clients with this question could be served, as far as is known here."""
        if self._db_events is None:
            return len(self._waiters)
        reply = self._db_events.read_local(_await_command(waiter))
        return reply if isinstance(reply, Failure) else cast(list[int], reply)[0]

    # -- questions to the cluster, which may answer while a batch is executed --

    def _try(self, waiter: BlockedClient) -> None:
        """Execute the client's command."""
        waiter.busy = waiter.executing = True
        self._submit(waiter, with_database(waiter.number, waiter.args), waiter.writes, self._tried)

    def _tried(self, waiter: BlockedClient, replies: Replies) -> None:
        waiter.busy = waiter.executing = False
        reply = replies[0]
        if isinstance(reply, NotExecuted) and reply.reason.passes:
            self._ask_later(waiter, replies)
        elif reply is None or reply is NULL_ARRAY:
            self._on_empty(waiter)
        else:
            self._finish(waiter, replies)
            self._mark(waiter.places)  # others may have waited for this client's turn to end

    def _ask(self, waiter: BlockedClient) -> None:
        """Ask whether the client has to wait, unless a question is under way."""
        if not (waiter.busy or waiter.ended):
            waiter.busy = True
            self._submit(waiter, _await_command(waiter), False, self._asked)

    def _ask_new(self, waiter: BlockedClient) -> None:
        if not waiter.confirmed_empty:
            self._ask(waiter)

    def _asked(self, waiter: BlockedClient, replies: Replies) -> None:
        waiter.busy = False
        reply = replies[0]
        if waiter.ended:
            return
        if type(replies) is FailedOutcomes:
            if replies.behind.reason is not Reason.NOT_A_MEMBER:
                self._ask_later(waiter, replies)
                return
            for each in [*self._waiters]:
                if not each.busy:
                    self._finish(each, replies)
        elif isinstance(reply, list):
            self._unanswered_s = None
            waiter.args = cast(list[bytes], reply[1:])
            if not reply[0]:
                self._on_empty(waiter)
            elif waiter.end is not None:
                self._try(waiter)
            else:
                self._mark(waiter.places)  # if another client takes the element, ask again
                asyncio.get_running_loop().call_later(RETRY_S, self._ask_new, waiter)
        else:
            self._finish(waiter, replies)

    def _submit(
        self,
        waiter: BlockedClient,
        command: Args,
        writes: bool,
        done: Callable[[BlockedClient, Replies], None],
    ) -> None:
        act = self._backend.write if writes or waiter.needs_level else self._backend.read
        act([command], sum(map(len, command)), partial(done, waiter))

    def _ask_later(self, waiter: BlockedClient, replies: Replies) -> None:
        """There was no leader."""
        if self._unanswered_s is None:
            self._unanswered_s = monotonic()
        if waiter.end is not None:
            self._finish(waiter, waiter.end and replies)
        elif monotonic() > self._unanswered_s + CUT_OFF_S:
            for each in [*self._waiters]:
                if not each.ended:
                    self.leave(each)
        else:
            asyncio.get_running_loop().call_later(RETRY_S, self._ask, waiter)

    def _on_empty(self, waiter: BlockedClient) -> None:
        """The cluster said that there is no element for the client."""
        waiter.confirmed_empty, self._unanswered_s = True, None
        if waiter.end is not None:
            self._finish(waiter, waiter.end)


def _await_command(waiter: BlockedClient) -> Args:
    return with_database(waiter.number, [b"AWAIT", b"%d" % waiter.confirmed_empty, *waiter.args])
