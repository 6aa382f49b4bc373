"""Loads and reloads the X.509 certificate with which a node authenticates itself to clients and
peers.

    certs/n1/tls.crt     the certificate of n1, whose common name is n1
    certs/n1/tls.key     its private key: for the machine of n1 alone
    certs/n1/ca.crt      the certificate authority with which n1 verifies others

Kubernetes, cert-manager and `comitia tls init` use the same file names.  A running node loads files
that were replaced.
"""

from __future__ import annotations

import asyncio
import ssl
import stat
from collections.abc import Collection
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from comitia.kernel import NodeId
from comitia.node.storage import datadir
from comitia.node.tls.certificate_check import refusal
from comitia.node.tls.keyring import KeysError, name_of, number_of
from comitia.system import time
from comitia.system.logging import Logger

if TYPE_CHECKING:
    from cryptography.x509 import Certificate

AUTHORITY, CERTIFICATE, KEY = "ca.crt", "tls.crt", "tls.key"
EARLY_S = 14 * 86400
"""How long before a certificate expires the node starts to warn."""
OPTIONAL = (
    "it also takes connections without TLS: restart it without tls_optional once nobody needs them"
)
RENEW_S = 5.0
"""How often a process checks whether its certificate was replaced."""

log = Logger("comitia.certificates")


class CertificateError(KeysError):
    """Certificates cannot be used; the text gives the reason and advice."""


class Certificates:
    """A node's certificate and key, the authority that it trusts, and the TLS contexts made of
    them.
    """

    byzantine = False
    """Peers with a certificate are trusted, also in what they report about other members."""

    def __init__(
        self,
        folder: Path,
        ids: Collection[NodeId],
        optional: bool = False,
        data: Path | None = None,
    ) -> None:
        """Load the files in `folder`; the certificate must name one of the nodes `ids`.

        If `optional` is true, connections without TLS are accepted as well.

        Raises CertificateError if the files are invalid.  A certificate that only strict TLS
        clients would reject is an error for a new node.  For an existing node (one with data in the
        directory `data`) it only sets `warning`, so that the node still starts after an upgrade.
        """
        self._folder, self._ids, self.optional = folder, ids, optional
        self._peers = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._dialled = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._clients = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._clients.minimum_version = ssl.TLSVersion.TLSv1_2
        self._dialled.check_hostname = False  # only the name counts, wherever its owner is
        for context in (self._peers, self._dialled):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            context.verify_mode = ssl.CERT_REQUIRED
        self._further: list[ssl.SSLContext] = []
        self._broken: str | None = None
        self._forgives = data is not None and (data / datadir.IDENTITY).exists()
        self._flaw: str | None = None
        self._stamps = self._file_stamps()
        self._take()

    def context(self, serving: bool) -> ssl.SSLContext:
        """Return the TLS context for peer connections: the server side if `serving`, else the
        client side.
        """
        return self._peers if serving else self._dialled

    @property
    def clients(self) -> ssl.SSLContext:
        """Return the server-side TLS context for client connections.  It does not ask clients for a
        certificate.
        """
        return self._clients

    def asking(self, protocols: list[str]) -> ssl.SSLContext:
        """Return a server context that accepts optional client certificates, and offers `protocols`
        by ALPN.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version, context.verify_mode = ssl.TLSVersion.TLSv1_2, ssl.CERT_OPTIONAL
        context.set_alpn_protocols(protocols)
        _load(context, self._folder)
        self._further.append(context)
        return context

    def peer_id(self, tls: ssl.SSLObject) -> NodeId | None:
        """Return the id of the node at the other end of a TLS connection, from its certificate."""
        from cryptography import x509

        try:
            shown = tls.getpeercert(binary_form=True) or b""
            return number_of(_common_name(x509.load_der_x509_certificate(shown)))
        except ValueError:  # this includes KeysError: the certificate names no node
            return None

    def renew(self) -> None:
        """Reload the certificate files if they have changed on disk; open connections are not
        affected.

        If the new files are invalid, log an error and keep the old certificate.
        """
        stamps = self._file_stamps()
        if stamps == self._stamps:
            return
        self._stamps = stamps
        try:
            self._take()
        except CertificateError as error:
            self._broken = f"{error}; the one before is still used"
            log.error("certificate not renewed", reason=str(error))
        else:
            self._broken = None
            log.info("certificate renewed", until=_day(self.end_s))

    async def keep_renewed(self) -> None:
        """Poll the certificate files until cancelled, and reload them whenever they
        are replaced.
        """
        while True:
            await asyncio.sleep(RENEW_S)
            self.renew()

    def keys_of(self, ids: Collection[NodeId]) -> tuple[tuple[NodeId, bytes], ...]:
        """Return an empty tuple: members that authenticate with TLS certificates have no keys for
        signing messages.
        """
        return ()

    @property
    def trouble(self) -> str | None:
        """Return a message with advice if this node's certificate has expired; otherwise None."""
        return expiry_advice(self.end_s, self._folder) if has_expired(self.end_s) else None

    @property
    def warning(self) -> str | None:
        """Return a warning, with advice, about a current or upcoming TLS problem, such as a
        certificate that expires soon; None if there is none.
        """
        found = (
            self.trouble or self._broken or expiry_advice(self.end_s, self._folder) or self._flaw
        )
        return found or (OPTIONAL if self.optional else None)

    def _file_stamps(self) -> list[tuple[int, int]]:
        """Return the modification time and inode of each certificate and key file, to detect when
        one is replaced.
        """
        found = []
        for name in (AUTHORITY, CERTIFICATE, KEY):
            try:
                at = (self._folder / name).stat()
            except OSError:
                continue
            found.append((at.st_mtime_ns, at.st_ino))
        return found

    def _take(self) -> None:
        """Load the certificate and key files into the TLS contexts.

        If the files are invalid, raise CertificateError and change nothing.
        """
        end_s = self._checked()
        flaw = self.refusal()
        if flaw is not None and not self._forgives:
            raise CertificateError(flaw)
        for context in (self._peers, self._dialled, self._clients, *self._further):
            _load(context, self._folder)
        self.end_s, self._flaw, self._forgives = end_s, flaw, flaw is not None

    def refusal(self, host: str = "") -> str | None:
        """Return the reason why some TLS clients would reject this node's certificate; None if all
        accept it.

        If `host` is given, the certificate must also be valid for that host.
        """
        authority, certificate, key = (
            self._folder / name for name in (AUTHORITY, CERTIFICATE, KEY)
        )
        return refusal(authority, certificate, key, max(self._ids) > 0, host)

    def _checked(self) -> float:
        """Validate the certificate and key files, and return the certificate's expiry time in
        seconds since 1970.  Raises CertificateError.
        """
        from cryptography import x509

        folder = self._folder
        for name in (AUTHORITY, CERTIFICATE, KEY):
            try:
                mode = (folder / name).stat().st_mode
            except OSError as error:
                raise CertificateError(
                    f"{folder / name}: {error.strerror}; make it: comitia tls init {folder.parent}"
                ) from error
            if name == KEY and stat.S_IMODE(mode) & 0o007:
                raise CertificateError(
                    f"{folder / name}: everybody may read this private key; "
                    f"chmod 600 {folder / name}"
                )
        _load(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), folder)
        try:
            certificate = x509.load_pem_x509_certificate((folder / CERTIFICATE).read_bytes())
        except (ValueError, OSError) as error:
            raise CertificateError(f"{folder / CERTIFICATE}: no certificate: {error}") from error
        name = _common_name(certificate)
        wanted = " or ".join(name_of(id) for id in sorted(self._ids))
        if name not in map(name_of, self._ids):
            raise CertificateError(
                f"{folder / CERTIFICATE}: the certificate of {name or 'nobody'}, and this is "
                f"{wanted}: its common name must be {wanted}"
            )
        return certificate.not_valid_after_utc.timestamp()


def _common_name(certificate: Certificate) -> str:
    """Return the common name (CN) of the certificate's subject; empty if there is none."""
    from cryptography.x509.oid import NameOID

    found = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(found[0].value) if found else ""


def _load(context: ssl.SSLContext, folder: Path) -> None:
    try:
        context.load_verify_locations(folder / AUTHORITY)
    except (ssl.SSLError, OSError) as error:
        raise CertificateError(f"{folder / AUTHORITY}: no certificates: {error}") from error
    try:
        context.load_cert_chain(folder / CERTIFICATE, folder / KEY, password=_no_password)
    except (ssl.SSLError, OSError, ValueError) as error:
        raise CertificateError(
            f"{folder}: {CERTIFICATE} and {KEY} are no certificate and its key: {error}"
        ) from error


def _no_password() -> str:
    raise ValueError("the key is encrypted, and nobody is there to give the password")


def has_expired(end_s: float) -> bool:
    """Return whether a certificate that is valid until `end_s` has expired."""
    return time.time() >= end_s


def expiry_advice(end_s: float, folder: Path | None = None) -> str | None:
    """Return advice about a certificate that has expired or soon will; otherwise None.

    `folder` is the certificate's directory, if it is on this machine.
    """
    if time.time() <= end_s - EARLY_S:
        return None
    where = "on its machine" if folder is None else f"in {folder}"
    return (
        f"its certificate {'ended' if has_expired(end_s) else 'ends'} on {_day(end_s)}: replace "
        f"{CERTIFICATE} and {KEY} {where} (comitia tls init makes new ones); no restart is needed"
    )


def clock_advice(error: ssl.SSLCertVerificationError) -> str:
    """Return advice to check the clock if a certificate was refused for its dates; otherwise ""."""
    if "expired" in error.verify_message or "not yet valid" in error.verify_message:
        return f"the clock shows {_day(time.time())}: set it if that is wrong, else "
    return ""


def _day(moment_s: float) -> str:
    return datetime.fromtimestamp(moment_s).strftime("%Y-%m-%d %H:%M")


def authority_in(path: Path) -> Path:
    """Return the path of the CA certificate: `path`/ca.crt if `path` is a directory, otherwise
    `path` itself.
    """
    return path / AUTHORITY if path.is_dir() else path


def client_context(authority: Path) -> ssl.SSLContext:
    """Return a client's TLS context that trusts `authority`: a ca.crt file, or its directory.

    Raises CertificateError.
    """
    path = authority_in(authority)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(path)
    except (ssl.SSLError, OSError) as error:
        reason = getattr(error, "strerror", None) or error
        raise CertificateError(f"{path}: no certificate of an authority: {reason}") from error
    return context
