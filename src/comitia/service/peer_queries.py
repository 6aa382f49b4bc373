"""Questions between members about facts that are in no log: their clients' subscriptions, say."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from comitia.kernel import NodeId
from comitia.node.application import HostAPI

TIMEOUT_S = 0.5
"""How long the others may take: a member that hangs is left out."""
_TOKEN = 8

AnswersCallback = Callable[[list[bytes]], None]


class PeerQueries:
    """Questions under way, by their tokens."""

    def __init__(self, asked: bytes, told: bytes) -> None:
        """Questions begin with the byte `asked`, and answers with `told`.

        A member whose version does not know these bytes ignores the messages.
        """
        self._asked, self._told = asked, told
        self.answer: Callable[[bytes], bytes] = lambda question: b""
        """Answers the questions of other members, which may know newer features than this one."""
        self._host: HostAPI | None = None
        self._token = 0
        self._open: dict[bytes, tuple[set[NodeId], list[bytes], AnswersCallback]] = {}

    def attach(self, host: HostAPI) -> None:
        """Set the host."""
        self._host = host

    def ask(self, question: bytes, done: AnswersCallback) -> None:
        """Ask all other members that are up; pass their answers to `done` once, after this call has
        returned.
        """
        assert self._host is not None
        others = set(self._host.reachable)
        self._token += 1
        token = self._token.to_bytes(_TOKEN)
        self._open[token] = (others, [], done)
        for member in others:
            self._host.send_application(member, self._asked + token + question)
        loop = asyncio.get_running_loop()
        if others:
            loop.call_later(TIMEOUT_S, self._close, token)
        else:
            loop.call_soon(self._close, token)

    def _close(self, token: bytes) -> None:
        if token in self._open:
            _, answers, done = self._open.pop(token)
            done(answers)

    def on_message(self, src: NodeId, payload: bytes) -> None:
        """Handle another member's question or answer."""
        assert self._host is not None
        kind, token, text = payload[:1], payload[1 : 1 + _TOKEN], payload[1 + _TOKEN :]
        if kind == self._asked:
            self._host.send_application(src, self._told + token + self.answer(text))
        elif token in self._open and src in self._open[token][0]:
            others, answers, _ = self._open[token]
            others.remove(src)
            answers.append(text)
            if not others:
                self._close(token)

    def takes(self, payload: bytes) -> bool:
        """Return whether this is one of these questions or answers."""
        return payload[:1] in (self._asked, self._told)
