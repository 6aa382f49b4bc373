"""A CouchDB client's connection: CORS, the login, and the headers and errors of all responses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import unquote_to_bytes

from comitia.engine.couchdb.messages import PIECE_BYTES
from comitia.frontends.couchdb import routes
from comitia.frontends.couchdb.call import Call, Service, reply
from comitia.frontends.couchdb.server_api import VERSION
from comitia.service.http import HttpConnection, HttpRequest, HttpResponder, HttpResponse
from comitia.system import http_rules
from comitia.wire.couchdb.errors import CouchError, bad_request, forbidden, unavailable

if TYPE_CHECKING:
    from comitia.frontends.couchdb.listener import CouchListener

HEADERS: Final = (
    ("Server", f"CouchDB/{VERSION} (Comitia)"),
    ("Cache-Control", "must-revalidate"),
    # Otherwise an attachment could run as a page, with the cookie of the user who opens it.
    ("Content-Security-Policy", "sandbox"),
    ("X-Content-Type-Options", "nosniff"),
)


class CouchConnection(HttpConnection):
    """Answers the requests of one client."""

    def __init__(self, listener: CouchListener, service: Service) -> None:
        super().__init__(listener)
        self._listener, self._service = listener, service
        self.responder = HttpResponder(self, self._handle, _refusal, PIECE_BYTES, streams=True)
        self.responder.is_refusal = _is_refusal

    async def _handle(self, request: HttpRequest) -> HttpResponse:
        listener, hub = self._listener, self._service.hub
        listener.requests += 1
        try:
            response = await self._answer(request)
        except CouchError as error:
            response = reply(error.as_json(), error.status)
            if error.status == 401 and hub.last_settings.requires_login:
                response.headers = [("WWW-Authenticate", 'Basic realm="server"')]
            listener.failures += error.status in (503, 507)
            listener.errors += error.status not in (503, 507)
        response.headers = [*response.headers, *HEADERS, *self._cors_headers(request)]
        return response

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        service, listener = self._service, self._listener
        has_password = listener.backend.guard.protected
        if reason := self.responder.browser_refusal(http_rules.COUCHDB, request, has_password):
            raise forbidden(reason)
        origin = request.headers.get("origin")
        preflight = request.method == "OPTIONS" and origin is not None
        if not (preflight and service.hub.last_settings.allows_origin(origin or "")):
            is_probe = request.path == "/_up"
            if (reason := listener.unready() if is_probe else listener.unavailable) is not None:
                raise unavailable(reason)
            await service.hub.barrier()  # otherwise a browser could not show a 503 to its page
            settings = await service.hub.settings()
            reads = request.method in ("GET", "HEAD")
            if origin is not None and not (reads or settings.allows_origin(origin)):
                raise forbidden(
                    f"pages of {origin} may not write: set chttpd/enable_cors and cors/origins"
                )
        if preflight:
            return HttpResponse(204, headers=_preflight_headers(request))
        source, encrypted = self.address.rpartition(":")[0], self._encrypted
        caller = await service.logins.identify(request.headers, source, settings)
        if caller.name is not None:
            listener.note_stranger(self.id, False)
        parameters = {name: values[-1] for name, values in request.query.items()}
        path = _parse_path(request.path)
        call = Call(
            service, listener, self, request, settings, caller, source, encrypted, path, parameters
        )
        response = await routes.dispatch(call)
        # A cookie that does not end with its password must at least expire.
        if caller.method == "cookie" and caller.salt and request.method == "GET":
            response.headers = [
                *response.headers,
                service.logins.cookie(caller, settings, encrypted),
            ]
        return response

    @property
    def _encrypted(self) -> bool:
        return self._transport is not None and bool(self._transport.get_extra_info("ssl_object"))

    def _cors_headers(self, request: HttpRequest) -> list[tuple[str, str]]:
        """Return the headers without which a browser hides a response, even an error."""
        settings, origin = self._service.hub.last_settings, request.headers.get("origin")
        headers = [("Vary", "Origin")]
        if origin and origin.isascii() and settings.allows_origin(origin):
            headers.append(("Access-Control-Allow-Origin", origin))
            headers.append(("Access-Control-Expose-Headers", "content-type, etag, server"))
            if settings.cors_credentials:
                headers.append(("Access-Control-Allow-Credentials", "true"))
        return headers


def _preflight_headers(request: HttpRequest) -> list[tuple[str, str]]:
    wanted = request.headers.get("access-control-request-headers", "")
    return [
        ("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, DELETE"),
        ("Access-Control-Allow-Headers", wanted if wanted.isascii() else ""),
        ("Access-Control-Max-Age", "600"),
    ]


def _parse_path(path: str) -> list[str]:
    try:
        raw = path.replace("+", " ").encode("latin-1")
        parts = [unquote_to_bytes(part).decode() for part in raw.split(b"/") if part]
    except UnicodeDecodeError:
        raise bad_request("the path is not valid UTF-8") from None
    if len(parts) > 2 and parts[1] in ("_design", "_local") and parts[0] != "_node":
        parts[1:3] = ["/".join(parts[1:3])]
    return parts


def _is_refusal(error: Exception) -> bool:
    return isinstance(error, CouchError) and error.status != 500


def _refusal(status: int, message: str) -> HttpResponse:
    return reply({"error": "bad_request", "reason": message}, status, *HEADERS)
