"""A client of the SQL port.  Its first byte tells the driver's frames from HTTP."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from comitia.frontends.sql.driver_session import DriverSession
from comitia.service.connection import ClientConnection

if TYPE_CHECKING:
    from comitia.frontends.sql.listener import SqlListener


class Session(Protocol):
    """One protocol on a connection; `ClientConnection` documents the methods."""

    @property
    def unfinished(self) -> int: ...

    def take(self, data: bytes) -> None: ...

    def resume(self) -> bool: ...

    def flush(self) -> None: ...

    def left(self) -> None: ...


class SqlConnection(ClientConnection):
    """Hands everything to the session of the protocol that the client speaks."""

    def __init__(self, listener: SqlListener) -> None:
        super().__init__(listener)
        self.listener = listener
        self.user: str | None = None
        """The user as whom the driver has logged in."""
        self._session: Session | None = None

    @property
    def writable(self) -> bool:
        """Whether the client reads its responses."""
        return not self._write_blocked

    def take(self, data: bytes) -> None:
        if self._session is None:
            self._session = DriverSession(self) if data[0] == 0 else self._http_session()
        self._session.take(data)

    def _http_session(self) -> Session:
        from comitia.frontends.sql.http import HttpSession

        return HttpSession(self)

    def resume(self) -> bool:
        return self._session is not None and self._session.resume()

    @property
    def unfinished(self) -> int:
        return super().unfinished + (0 if self._session is None else self._session.unfinished)

    def flush(self) -> None:
        if self._session is not None:
            self._session.flush()

    def left(self) -> None:
        if self._session is not None:
            self._session.left()
