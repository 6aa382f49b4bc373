"""A client of the SQL port, which speaks the driver's protocol or HTTP."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from comitia.service.connection import ClientConnection
from comitia.service.listener import Listener


class Session(Protocol):
    """One protocol on a connection; `ClientConnection` documents the methods."""

    @property
    def unfinished(self) -> int: ...

    @property
    def has_open_work(self) -> bool: ...

    def take(self, data: bytes) -> None: ...

    def resume(self) -> bool: ...

    def flush(self) -> None: ...

    def drain(self) -> None: ...

    def left(self) -> None: ...


class SqlConnection(ClientConnection):
    """Hands everything to the session of the protocol that the client speaks."""

    def __init__(
        self,
        listener: Listener[SqlConnection],
        open_session: Callable[[SqlConnection, bytes], Session],
    ) -> None:
        """`open_session` gets the connection and the first bytes that it receives."""
        super().__init__(listener)
        self._open_session = open_session
        self.user: str | None = None
        """The user as whom the driver has logged in."""
        self._session: Session | None = None

    @property
    def writable(self) -> bool:
        """Whether the client reads its responses."""
        return not self._write_blocked

    def take(self, data: bytes) -> None:
        if self._session is None:
            self._session = self._open_session(self, data)
            if self.draining:
                self._session.drain()
        if not self.closing:
            self._session.take(data)

    def resume(self) -> bool:
        return self._session is not None and self._session.resume()

    @property
    def unfinished(self) -> int:
        return super().unfinished + (0 if self._session is None else self._session.unfinished)

    def flush(self) -> None:
        if self._session is not None:
            self._session.flush()

    @property
    def has_open_work(self) -> bool:
        return super().has_open_work or (self._session is not None and self._session.has_open_work)

    def drain(self) -> None:
        super().drain()
        if self._session is not None:
            self._session.drain()

    def left(self) -> None:
        if self._session is not None:
            self._session.left()
