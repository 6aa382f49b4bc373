"""The requests of other programs to a running node, over its HTTP port."""

from __future__ import annotations

import asyncio
import http.client
import json
import socket
import ssl
from base64 import b64encode
from typing import Any

import msgspec

from comitia.node.admin.status import Status
from comitia.node.tls.certificates import by_the_clock
from comitia.node.transport.dialer import Dialler, reached
from comitia.system.addresses import Address

TIMEOUT_S = 20.0
STATUS_TIMEOUT_S = 3.0
"""How long a node may take to report its status."""


class Credentials:
    """The identity with which this program reaches protected nodes."""

    def __init__(self) -> None:
        self.tls: ssl.SSLContext | None = None
        """The TLS settings that identify encrypted nodes: `certificates.trusting`."""

        self.user, self.password = "default", ""
        """The user name and password, if any."""

    @property
    def headers(self) -> dict[str, str]:
        """Return the headers of HTTP requests."""
        said = {"content-type": "application/json"}
        if self.password:
            token = b64encode(f"{self.user}:{self.password}".encode()).decode()
            said["authorization"] = f"Basic {token}"
        return said

    @property
    def greeting(self) -> bytes:
        """Return the first command for Redis: nothing, or the authentication."""
        if not self.password:
            return b""
        words = (b"AUTH", self.user.encode(), self.password.encode())
        return b"*3\r\n" + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)

    async def open(self, at: Address) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Return a connection to a node's Redis port.  Raises OSError."""
        reader = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(reader)
        transport, _ = await Dialler().open(lambda: protocol, at.host, at.port, self.tls)
        writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
        if self.greeting:
            writer.write(self.greeting)
            _check_auth_reply(await reader.readline())
        return reader, writer

    def connect(self, at: Address, timeout_s: float) -> socket.socket:
        """Return a connection to a node's Redis port.  Raises OSError."""
        found = reached(at.host, at.port, timeout_s)
        try:
            if self.tls is not None:
                found = self.tls.wrap_socket(found, server_hostname=at.host)
            if self.greeting:
                found.sendall(self.greeting)
                _check_auth_reply(found.recv(1 << 10))
        except OSError:
            found.close()
            raise
        return found


def _check_auth_reply(reply: bytes) -> None:
    """Raise ConnectionRefusedError if a greeting was answered with an error."""
    if not reply.startswith(b"+"):
        raise ConnectionRefusedError(reply.decode(errors="replace").strip().removeprefix("-"))


credentials = Credentials()
"""Set once, when the program starts, by the options of the `comitia` command."""


class _HttpConnection(http.client.HTTPConnection):
    """A connection that a name server delays no longer than its timeout."""

    def connect(self) -> None:
        self.sock = reached(self.host, self.port, self.timeout)


class _HttpsConnection(_HttpConnection):
    default_port = http.client.HTTPS_PORT

    def connect(self) -> None:
        super().connect()
        assert credentials.tls is not None
        self.sock = credentials.tls.wrap_socket(self.sock, server_hostname=self.host)


def call(method: str, at: str, path: str, body: object = None, timeout_s: float = TIMEOUT_S) -> Any:
    """Return (code, decoded JSON) of a node's answer.  Raises OSError."""
    connection = http_connection(at, timeout_s)
    try:
        data = None if body is None else json.dumps(body)
        connection.request(method, path, data, credentials.headers)
        answer = connection.getresponse()
        text = answer.read()
        try:
            return answer.status, json.loads(text)
        except ValueError:
            return answer.status, {"error": text.decode(errors="replace").strip()}
    except ssl.SSLError as error:
        raise ConnectionError(_explain_tls_error(error)) from error
    except (http.client.HTTPException, ConnectionResetError) as error:
        if credentials.tls is None and _speaks_tls(at):
            raise ConnectionError("it speaks TLS: name its authority, --tls FOLDER") from error
        if isinstance(error, ConnectionResetError):
            raise
        raise ConnectionError(f"{at} does not speak HTTP: {error!r}") from error
    finally:
        connection.close()


def http_connection(at: str, timeout_s: float) -> http.client.HTTPConnection:
    """Return a connection, not opened yet, to the node at `at`.  Raises ValueError."""
    address = Address.parse(at)
    kind = _HttpConnection if credentials.tls is None else _HttpsConnection
    return kind(address.host, address.port, timeout=timeout_s)


def _speaks_tls(at: str) -> bool:
    """Return whether the server at `at` answers a client that speaks TLS."""
    address = Address.parse(at)
    asking = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    asking.check_hostname, asking.verify_mode = False, ssl.CERT_NONE  # it is sent no data
    try:
        with reached(address.host, address.port, STATUS_TIMEOUT_S) as plain:
            asking.wrap_socket(plain).close()
    except OSError:
        return False
    return True


def _explain_tls_error(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        if doubt := by_the_clock(error):
            return (
                f"its certificate is not accepted ({error.verify_message}): {doubt}replace tls.crt "
                "and tls.key on its machine (comitia tls init makes new ones); no restart is needed"
            )
        return (
            f"its certificate is not accepted: {error.verify_message.rstrip('.')}; make it one of "
            "the authority in --tls, for the host it is asked at: comitia tls init"
        )
    if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        return "it does not speak TLS: leave out --tls"
    return f"no encrypted connection: {error.reason or error}"


def status_of(at: str, patience_s: float = STATUS_TIMEOUT_S) -> Status:
    """Return the status of the node at `at`.  Raises OSError."""
    code, answer = call("GET", at, "/status", timeout_s=patience_s)
    if code != 200:
        raise ConnectionError(f"{at}: {answer.get('error', code)}")
    try:
        return msgspec.convert(answer, Status)
    except msgspec.ValidationError as error:
        raise ConnectionError(f"{at} is not a node of this version: {error}") from error
