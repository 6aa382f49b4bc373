"""Queries between members about state that is not in the log, such as clients' subscriptions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from comitia.kernel import NodeId
from comitia.node.application_interface import HostAPI

TIMEOUT_S = 0.5
"""How long a query waits for answers; a member that hangs is left out."""
_TOKEN = 8
_NO_ANSWER = bytes(_TOKEN)

AnswersCallback = Callable[[list[bytes]], None]


class PeerQueries:
    """Lets a member broadcast a question to the other members and collect their answers.  It also
    answers the questions of other members, by calling the callback `answer`.
    """

    def __init__(self, query_tag: bytes, answer_tag: bytes) -> None:
        """Questions begin with the byte `query_tag`, and answers with `answer_tag`.

        A member whose version does not know these tags ignores the messages.
        """
        self._query_tag, self._answer_tag = query_tag, answer_tag
        self.answer: Callable[[bytes], bytes] = lambda question: b""
        """Returns the answer to another member's question; that member may run a newer version."""
        self._host: HostAPI | None = None
        self._token = 0
        self._open: dict[bytes, tuple[set[NodeId], list[bytes], AnswersCallback]] = {}

    def attach(self, host: HostAPI) -> None:
        """Set the `host` through which questions and answers are sent to other members."""
        self._host = host

    def ask(self, question: bytes, done: AnswersCallback) -> None:
        """Send `question` to all connected members; later, call `done` once with their answers."""
        if self._host is None:  # this member is still starting
            asyncio.get_running_loop().call_soon(done, [])
            return
        others = set(self._host.reachable)
        self._token += 1
        token = self._token.to_bytes(_TOKEN)
        self._open[token] = (others, [], done)
        for member in others:
            self._host.send_application(member, self._query_tag + token + question)
        loop = asyncio.get_running_loop()
        if others:
            loop.call_later(TIMEOUT_S, self._close, token)
        else:
            loop.call_soon(self._close, token)

    def tell(self, member: NodeId, message: bytes) -> None:
        """Pass `message` to the callback `answer` of one member, unless it is lost on the way."""
        assert self._host is not None
        self._host.send_application(member, self._query_tag + _NO_ANSWER + message)

    def _close(self, token: bytes) -> None:
        if token in self._open:
            _, answers, done = self._open.pop(token)
            done(answers)

    def on_message(self, src: NodeId, payload: bytes) -> None:
        """Handle another member's question or answer."""
        assert self._host is not None
        kind, token, text = payload[:1], payload[1 : 1 + _TOKEN], payload[1 + _TOKEN :]
        if kind == self._query_tag and token == _NO_ANSWER:
            self.answer(text)
        elif kind == self._query_tag:
            self._host.send_application(src, self._answer_tag + token + self.answer(text))
        elif token in self._open and src in self._open[token][0]:
            others, answers, _ = self._open[token]
            others.remove(src)
            answers.append(text)
            if not others:
                self._close(token)

    def handles(self, payload: bytes) -> bool:
        """Return whether the message `payload` is a question or an answer for this object, judging
        by its first byte.
        """
        return payload[:1] in (self._query_tag, self._answer_tag)
