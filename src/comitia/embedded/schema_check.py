"""Checks that all members know a call: its method, and the classes, fields and enum values it
passes.

While members are replaced one after the other, some run older code.  So the first call that
contains anything new is sent to the others, which read it but do not execute it.  If one of them
cannot read it, or lacks a field that has a value, the call is refused; a field with its default
value is left out, and each member that has the field fills it in.

Members that cannot be reached are not waited for, if a majority knows the call.  A member that
comes back with code that is too old stops, and the others go on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

import msgspec

from comitia.embedded.call import PendingCall
from comitia.embedded.divergence import COMPARE, DivergenceCheck
from comitia.embedded.errors import NotExecuted
from comitia.embedded.machine import ObjectMachine
from comitia.embedded.serialization import Field, SchemaUsage
from comitia.node.application import HostAPI
from comitia.service.replicated import ReplicatedService

RETRY_S = 0.1
"""The pause before the others are asked again, if too few have answered."""

SchemaNames = frozenset[tuple[str, ...]]
_encode = msgspec.msgpack.Encoder().encode
_decode_question = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_answer = msgspec.msgpack.Decoder(tuple[int, str, set[Field]]).decode


class SchemaCheck:
    """The classes, fields and values that all members know, as far as this member has heard."""

    def __init__(
        self,
        machine: ObjectMachine,
        service: ReplicatedService,
        back: Callable[[PendingCall], None],
        refuse: Callable[[PendingCall, Exception], None],
    ) -> None:
        """`back` takes a call again after the others were asked, unless they `refuse` it."""
        self._machine, self._service, self._back, self._refuse = machine, service, back, refuse
        self._known: set[tuple[str, ...]] = set()
        self.lacking: set[Field] = set()
        """Fields that some members lack."""
        self._arrivals = 0
        self._waiting: dict[SchemaNames, list[PendingCall]] = {}
        self.comparing = DivergenceCheck(machine, service)
        service.peer_queries.answer = self._answer

    def covers(self, look: SchemaUsage) -> bool:
        """Return whether the others could read everything that `look` found."""
        host = self._host
        if self._arrivals != host.connections_made:  # a member may run other code than before
            self._arrivals = host.connections_made
            self._known.clear()
            self.lacking.clear()
        return look.met <= self._known or not self._others

    @property
    def _host(self) -> HostAPI:
        return self._service.host

    @property
    def _others(self) -> set[int]:
        view = self._host.view
        return {*view.voters, *view.learners} - {self._host.id}

    def ask(self, ask: PendingCall, look: SchemaUsage) -> None:
        """Let the others read the call of `ask`, in which `look` found new names."""
        met = frozenset(look.met)
        if met in self._waiting:
            self._waiting[met].append(ask)
            return
        self._waiting[met] = [ask]
        question = _encode(list(ask.command))
        self._service.peer_queries.ask(question, partial(self._told, met, look.strange))

    def _answer(self, question: bytes) -> bytes:
        words, look = _decode_question(question), SchemaUsage()
        if words[0] == COMPARE:
            return self.comparing.answer(self._host, words)
        refusal = self._machine.unread(words, look)
        return _encode((self._host.id, refusal, look.strange))

    def _told(self, met: SchemaNames, own: set[Field], answers: list[bytes]) -> None:
        """Evaluate the `answers` of the others; released versions give empty ones."""
        told = [_decode_answer(answer) for answer in answers if answer]
        waiting = self._waiting.pop(met)
        refusals = [f"n{id} runs other code: {refusal}" for id, refusal, _ in told if refusal]
        if refusals:
            for ask in waiting:
                why = f"{refusals[0]}; repeat the call when all members run the same code"
                self._refuse(ask, NotExecuted(why))
            return
        pause_s = RETRY_S
        if 2 * (1 + len(answers)) > len(self._host.view.voters):
            self._known |= met
            self.lacking.update(*(strange - own for _, _, strange in told))
            pause_s = 0
        for ask in waiting:
            asyncio.get_running_loop().call_later(pause_s, self._back, ask)
