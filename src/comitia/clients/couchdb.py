"""A small asynchronous client of CouchDB's API, for workloads and benchmarks."""

from __future__ import annotations

import asyncio
from random import Random
from typing import Any

import h11
import msgspec

from comitia.clients.errors import (
    REQUEST_TIMEOUT_S,
    IndeterminateOutcome,
    RequestRefused,
    UnexpectedReply,
)
from comitia.clients.streams import Stream, Targets, open_stream
from comitia.wire.couchdb.errors import MAY_HAVE_HAPPENED


class CouchClient:
    """One connection without a login, to a random member; after a failure, to another."""

    def __init__(self, targets: Targets, rng: Random, timeout_s: float = REQUEST_TIMEOUT_S) -> None:
        self._targets, self._rng, self._timeout_s = targets, rng, timeout_s
        self._stream: Stream | None = None
        self._http = h11.Connection(h11.CLIENT)

    async def request(
        self, method: str, path: str, body: object = None, expected: tuple[int, ...] = (200, 201)
    ) -> tuple[int, Any]:
        """Return the status and the JSON of the response.  Raises RequestError."""
        failure: type[Exception] = RequestRefused
        try:
            async with asyncio.timeout(self._timeout_s):
                if self._stream is None:
                    self._stream = await open_stream(self._rng.choice(self._targets()), None)
                    self._http = h11.Connection(h11.CLIENT)
                failure = IndeterminateOutcome
                data = b"" if body is None else msgspec.json.encode(body)
                status, text = await self._exchange(self._stream, method, path, data)
        except (OSError, TimeoutError, h11.RemoteProtocolError) as error:
            self.disconnect()
            raise failure(repr(error)) from None
        answer = msgspec.json.decode(text)
        if status == 503:
            self.disconnect()
            unknown = answer["reason"].startswith(MAY_HAVE_HAPPENED)
            raise (IndeterminateOutcome if unknown else RequestRefused)(answer["reason"])
        if status not in expected:
            raise UnexpectedReply(f"{method} {path} got {status}: {answer}")
        return status, answer

    async def _exchange(
        self, stream: Stream, method: str, path: str, data: bytes
    ) -> tuple[int, bytes]:
        (reader, writer), http = stream, self._http
        headers = [("Host", "localhost"), ("Content-Length", str(len(data)))]
        headers += [("Content-Type", "application/json"), ("Accept", "application/json")]
        events = h11.Request(method=method, target=path, headers=headers), h11.Data(data)
        writer.write(b"".join(http.send(each) or b"" for each in (*events, h11.EndOfMessage())))
        status, chunks = 0, []
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                chunks.append(event.data)
            else:
                http.receive_data(await reader.read(1 << 16))
        if http.our_state is http.their_state is h11.DONE:
            http.start_next_cycle()
        else:
            self.disconnect()
        return status, b"".join(chunks)

    def disconnect(self) -> None:
        """Close the connection; the next request opens another."""
        if self._stream is not None:
            self._stream[1].transport.abort()
            self._stream = None
