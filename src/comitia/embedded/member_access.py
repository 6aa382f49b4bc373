"""A process's access to the object in a data folder.

One process of a program runs the folder's member, and the others connect to it; when it ends, one
of them takes over.  A forked child has its parent's memory but none of its threads, so it starts
anew and connects.  Callers notice nothing of this: their calls wait meanwhile.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import threading
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path
from weakref import WeakSet

from comitia.embedded.call import CallKind, OnReply, PendingCall
from comitia.embedded.errors import NotExecuted, OutcomeUnknown
from comitia.embedded.ipc.client import IPCClient
from comitia.embedded.machine import ObjectMachine
from comitia.embedded.member import EmbeddedMember
from comitia.machines.state_machine import Command
from comitia.node.config import Config
from comitia.node.storage.durable_state import DirectoryLocked

POLL_S = 0.02
CONNECT_TIMEOUT_S = 30.0
"""How long a process that has locked the folder may take to open its door."""

_all: WeakSet[MemberAccess] = WeakSet()


@dataclass(frozen=True)
class OpenOptions:
    """The arguments with which a program opened an object."""

    kind: type
    machine: Callable[[], ObjectMachine] = field(compare=False)
    config: Config
    operated: bool


def open_access(wanted: OpenOptions) -> MemberAccess:
    """Return the access to the `wanted` object; this process may have it open already, or an older
    version.

    Raises Locked, and the exceptions of `EmbeddedMember`.
    """
    for access in list(_all):
        if access.wanted.config.data == wanted.config.data:
            if access.wanted != wanted:
                access.renew(wanted)
            return access
    return MemberAccess(wanted)


class MemberAccess:
    """Passes every call to the member, wherever it runs."""

    def __init__(self, wanted: OpenOptions) -> None:
        """Find the member, or become it.  Raises Locked, and the exceptions of `EmbeddedMember`."""
        self._behind: EmbeddedMember | IPCClient | None
        self._noticing: dict[int, threading.RLock] = {}
        self._begin()
        self.users: WeakSet[object] = WeakSet()
        """The users of this access, which ends after the last of them has called `close`."""
        self._look_for(wanted)
        _all.add(self)
        atexit.register(self.end)

    def _look_for(self, wanted: OpenOptions) -> None:
        self.wanted = wanted
        self._seeking = True
        if (refusal := self._seek()) is not None:
            raise refusal

    def renew(self, wanted: OpenOptions) -> None:
        """Continue with another version of the class, or another member.  Raises as `__init__`."""
        self._notice_fork()
        with self._changing:
            self._seeking = True  # new calls wait meanwhile
            behind, self._behind = self._behind, None
        if behind is not None:
            behind.close()
        self._look_for(wanted)

    def _begin(self, closed: bool = False) -> None:
        self._changing = threading.RLock()  # a signal handler may call in the middle of it
        self._behind = None
        self._waiting: list[PendingCall] = []
        self._seeking = False
        self._closed = closed
        self._process = os.getpid()

    def ask(
        self, way: CallKind, command: Command, within_s: float, tell: OnReply | None = None
    ) -> PendingCall:
        """Let the members execute `command`; return the reply of `ObjectMachine`.

        Or return NotExecuted or OutcomeUnknown.
        """
        self._notice_fork()
        ask = PendingCall(way, command, within_s, tell)
        if (behind := self._behind) is not None and not behind.over:
            if tell is None and isinstance(behind, IPCClient):
                behind.take_here(ask)
            else:
                behind.take(ask)
        else:
            self._again([ask])
        return ask

    def given_up(self, ask: PendingCall) -> Exception:
        """Return the outcome for a caller that heard nothing in time, not even that it is late."""
        with self._changing:
            if ask in self._waiting:  # no member was asked yet, or ever will be
                self._waiting.remove(ask)
                return NotExecuted("this folder's member has not started yet")
        if self.member is None:
            why = "the process that has this folder's member stands still, or has no time for it"
        else:
            why = (
                "the member in this process had no time for it: a method of the object takes long, "
                "or another thread does not let go of the interpreter"
            )
        return OutcomeUnknown(why) if ask.way == "command" else NotExecuted(why)

    @property
    def member(self) -> EmbeddedMember | None:
        """Return the member, if it runs in this process."""
        self._notice_fork()
        return self._behind if isinstance(self._behind, EmbeddedMember) else None

    @property
    def closed(self) -> bool:
        """Return whether this process has closed the access."""
        return self._closed

    @property
    def is_here(self) -> bool:
        """Return whether the caller runs in the member's own thread."""
        return self._behind is not None and self._behind.is_here

    def close(self, user: object) -> None:
        """`user` no longer needs the access; the last user ends it."""
        self.users.discard(user)
        if not self.users:
            self.end()

    def end(self) -> None:
        """Stop cleanly: another process may take over the member."""
        self._notice_fork()
        _all.discard(self)
        atexit.unregister(self.end)
        with self._changing:
            self._closed = True
            behind, self._behind = self._behind, None
        if behind is not None:
            behind.close()
        self._hand_over()

    def _again(self, asked: Collection[PendingCall]) -> None:
        """Let the next member answer the calls `asked`."""
        with self._changing:
            self._waiting += asked
            if self._behind is not None and self._behind.over:
                self._behind = None
            start = not self._seeking and self._behind is None and not self._closed
            self._seeking = self._seeking or start
        if start:
            threading.Thread(target=self._seek, name="comitia seeks", daemon=True).start()
        else:
            self._hand_over()

    def _seek(self) -> Exception | None:
        """Find the process with the member; return the reason when there is none.

        Present callers receive that reason.  Later calls start a new attempt.
        """
        found, refusal = None, None
        try:
            found = self._found()
        except Exception as error:  # noqa: BLE001 - callers receive the error
            refusal = error
        refused: list[PendingCall] = []
        with self._changing:
            self._seeking = False
            if not self._closed:
                self._behind, found = found, None
            if refusal is not None:
                refused, self._waiting = self._waiting, []
        if found is not None:  # the access was closed meanwhile
            found.close()
        for ask in refused:
            ask.end(NotExecuted(str(refusal)))
        self._hand_over()
        return refusal

    def _hand_over(self) -> None:
        """Pass the waiting calls to the present member."""
        with self._changing:
            behind, closed = self._behind, self._closed
            if behind is None and not closed:
                return
            waiting, self._waiting = self._waiting, []
        for ask in waiting:
            if behind is None:
                ask.end(NotExecuted("it was closed"))
            elif ask.left_s:
                behind.take(ask)
            else:
                ask.end(NotExecuted("it was asked for too late"))

    def _found(self) -> EmbeddedMember | IPCClient:
        until_s = time.monotonic() + CONNECT_TIMEOUT_S
        directory = Path(self.wanted.config.data)
        while not self._closed:
            with contextlib.suppress(OSError):  # no member runs, or not yet
                return IPCClient(directory, self._again)
            try:
                return EmbeddedMember(
                    self.wanted.machine(), self.wanted.config, self.wanted.operated
                )
            except DirectoryLocked:
                if time.monotonic() > until_s:
                    raise
            self._tell_late()
            time.sleep(POLL_S)
        raise NotExecuted("it was closed")

    def _tell_late(self) -> None:
        with self._changing:
            late = [ask for ask in self._waiting if not ask.left_s]
            self._waiting = [ask for ask in self._waiting if ask.left_s]
        for ask in late:
            ask.end(NotExecuted("the process that has this folder's member does not answer"))

    def _notice_fork(self) -> None:
        """By default, uWSGI does not notify Python that it has forked."""
        if self._process != os.getpid():
            with self._noticing.setdefault(os.getpid(), threading.RLock()):
                if self._process != os.getpid():
                    self.forked()

    def forked(self) -> None:
        """This process is a forked child: the parent's open member is not its own."""
        behind = self._behind
        if behind is not None:
            behind.let_go()
            _inherited.append(behind)
        self._begin(self._closed)


_inherited: list[object] = []
"""Objects of the parent process: never used here, and never destroyed."""


def _after_fork() -> None:
    for access in list(_all):
        access.forked()


os.register_at_fork(after_in_child=_after_fork)
