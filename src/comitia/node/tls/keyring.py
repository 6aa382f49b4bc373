"""Signing keys, with which nodes and clients of a Byzantine protocol authenticate themselves.

    keys/members.pem     everybody's certificate: public, the same file on every machine
    keys/n1.pem          the private key of n1: for its machine alone, mode 0600
    keys/c1.pem          that of a client, c1
    keys/n1.restored     the restored clusters in which n1 has run: see `restored_names.py`
    keys/voters.txt      optional: the only voters to which this machine's replica may change

Keys are Ed25519 (RFC 8032).  A certificate is signed by its own key and trusted because it is in
`members.pem`, without any other authority.  Connections are TLS 1.3 with a certificate on both
sides, so the other end is certainly the node with that number.

Once the cluster has a record (`comitia.protocols.pbft.record`), that overrules `members.pem`.
"""

from __future__ import annotations

import asyncio
import hmac
import os
import ssl
import stat
import tempfile
from base64 import b64decode, b64encode
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

from comitia.errors import Error
from comitia.extras import pip_install
from comitia.kernel import NodeId
from comitia.node.config import Config
from comitia.system import random
from comitia.system.fsync import sync, sync_directory
from comitia.system.logging import Logger

if TYPE_CHECKING:
    from nacl.signing import SigningKey

MEMBERS = "members.pem"
VOTERS = "voters.txt"
CLIENT: NodeId = -1
"""The id of c1, the client whose key a local cluster generates for itself."""
RENEW_S = 5.0
"""How often a process checks whether `members.pem` was replaced."""

log = Logger("comitia.keys")

_ED25519 = bytes.fromhex("300506032b6570")  # the algorithm (RFC 8410)
# Before the 32 bytes of a key.
_PRIVATE_KEY_PREFIX = bytes.fromhex("302e020100300506032b657004220420")
_PUBLIC_KEY_PREFIX = bytes.fromhex("302a300506032b6570032100")
_COMMON_NAME_OID = bytes.fromhex("0603550403")  # commonName
_UNLIMITED_VALIDITY = b"\x30\x22\x18\x0f20000101000000Z\x18\x0f99991231235959Z"
_KEY_BYTES, _SIGNATURE_BYTES, _SERIAL_BYTES = 32, 64, 8
_INTEGER, _BIT_STRING, _UTF8_STRING, _SEQUENCE, _SET, _VERSION = 0x02, 0x03, 0x0C, 0x30, 0x31, 0xA0
"""The DER tags in a certificate."""
_LONG_FORM = 0x80  # marks a DER length of several bytes


class KeysError(Error, ValueError):
    """Keys cannot be used; the text gives the reason and advice."""


def name_of(id: NodeId) -> str:
    """Return the name of a member or client: n1 for the id 1, and c1 for the id -1."""
    return f"n{id}" if id > 0 else f"c{-id}"


def number_of(name: str) -> NodeId:
    """Return the id for a name: 1 for the member n1, and -1 for the client c1.  Raises
    KeysError.
    """
    kind, digits = name[:1], name[1:]
    if kind not in ("n", "c") or not digits.isdecimal() or int(digits) < 1:
        raise KeysError(f"{name!r} names no key: want n1, n2, ... for members, c1, ... for clients")
    return int(digits) if kind == "n" else -int(digits)


class PeerCredentials(Protocol):
    """The interface of `Keyring` and `Certificates`, by which peers authenticate each other."""

    @property
    def byzantine(self) -> bool:
        """Whether authenticated peers may be Byzantine.  If so, what one peer says about another is
        ignored.
        """

    @property
    def optional(self) -> bool:
        """Whether connections without TLS, and so without authentication, are accepted as well."""

    def context(self, server_side: bool) -> ssl.SSLContext:
        """Return the TLS context for peer connections: the server side if `server_side`, else the
        client side.
        """

    def peer_id(self, tls: ssl.SSLObject) -> NodeId | None:
        """Return the id of the node at the other end of a TLS connection, from its certificate;
        None if the certificate identifies no node.
        """

    def renew(self) -> None:
        """Reload the files of the credentials if they have changed on disk."""

    async def keep_renewed(self) -> None:
        """Poll the files of the credentials until cancelled, and reload them whenever they are
        replaced.
        """

    def keys_of(self, ids: Collection[NodeId]) -> tuple[tuple[NodeId, bytes], ...]:
        """Return the public signing keys of these nodes; empty if nodes do not sign messages."""


class RecordedKeys(NamedTuple):
    """The keys according to the record of a cluster."""

    certificates: Mapping[NodeId, bytes]
    joining: Mapping[NodeId, bytes]
    """Those of new replicas that this replica's owner has approved, so that they can catch up."""
    revoked: Collection[bytes]
    """Public keys."""

    def unrevoked(self, certificates: Mapping[NodeId, bytes]) -> dict[NodeId, bytes]:
        return {id: der for id, der in certificates.items() if public_in(der) not in self.revoked}


class Keyring:
    """A node's own key, and the certificates of all nodes and clients."""

    byzantine = True
    optional = False

    def __init__(self, directory: Path, id: NodeId | str) -> None:
        """Load the private key of `id` and all certificates from `directory`.  Raises KeysError."""
        id = number_of(id) if isinstance(id, str) else id
        self.id, self._directory = id, directory
        self.own = directory / f"{name_of(id)}.pem"
        """The path of the file with this node's private key."""
        self._members_path = directory / MEMBERS
        self.on_change: list[Callable[[Collection[NodeId]], None]] = []
        """Called when certificates have changed, with the ids of replaced and removed ones."""
        self._recorded: RecordedKeys | None = None
        self.seed = _read_seed(self.own)
        _signing_key(self.seed)  # fails now if PyNaCl is missing, and not at the first message
        self._stamp = _file_stamp(self._members_path)
        self.certificates = certificates_in(self._members_path)
        self._ids = {certificate: id for id, certificate in self.certificates.items()}
        if self.certificates.get(id) is None:
            raise KeysError(
                f"{directory / MEMBERS} has no certificate of {name_of(id)}: the key is revoked, "
                "or this file is older than the key"
            )

    @property
    def public(self) -> Mapping[NodeId, bytes]:
        """Return all public keys."""
        return {id: public_in(der) for id, der in self.certificates.items()}

    def context(self, server_side: bool) -> ssl.SSLContext:
        """Return the TLS context for peer connections: the server side if `server_side`, else the
        client side.
        """
        kind = ssl.PROTOCOL_TLS_SERVER if server_side else ssl.PROTOCOL_TLS_CLIENT
        context = ssl.SSLContext(kind)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False  # only the key counts, wherever its owner is
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(self.own)
        context.load_verify_locations(cadata=b"".join(self.certificates.values()))
        return context

    def require_approved(self, voters: Collection[NodeId]) -> None:
        """Raise KeysError if `voters.txt` exists, and names other replicas than `voters`.

        A password cannot show the owner's consent, since commands send it to Byzantine replicas.
        """
        if self._recorded is not None:
            raise KeysError(
                "the record names the replicas: each owner approves a change at its own replica, "
                "with `comitia record approve`"
            )
        try:
            names = (self._directory / VOTERS).read_text().replace(",", " ").split()
        except FileNotFoundError:
            return
        if set(map(number_of, names)) != set(voters):
            wanted = " ".join(map(name_of, sorted(voters)))
            raise KeysError(f"not approved: write {wanted} into {VOTERS}, beside each {MEMBERS}")

    def learn(self, certificates: Mapping[NodeId, bytes]) -> None:
        """Add `certificates` to the keyring, replacing any earlier certificate of the same node.

        Call `on_change` if this changes the keyring.
        """
        before, trusted = self.certificates, {**self.certificates, **certificates}
        if (recorded := self._recorded) is not None:
            # A replica that lags may have to learn the newer record from replicas that it lacks.
            trusted = {id: der for id, der in recorded.unrevoked(certificates).items() if id > 0}
            trusted |= {**recorded.joining, **recorded.certificates, self.id: before[self.id]}
        if trusted == before:
            return
        self.certificates = trusted
        self._ids = {certificate: id for id, certificate in trusted.items()}
        if new := [id for id, der in trusted.items() if before.get(id) != der]:
            log.info("keys learnt", of=", ".join(map(name_of, sorted(new))))
        if removed := before.keys() - trusted.keys():
            log.info("keys removed", of=", ".join(map(name_of, sorted(removed))))
        for listener in self.on_change:
            listener([id for id, der in before.items() if trusted.get(id) != der])

    def follow_record(self, recorded: RecordedKeys) -> None:
        """From now on trust the `recorded` certificates, no other client, and no revoked key.

        `members.pem` follows, for the owner's commands and clients.
        """
        self._recorded, stored = recorded, self.certificates
        try:
            stored = certificates_in(self._members_path)
            # Keys that still await their approval stay.
            wanted = {self.id: self.certificates[self.id], **recorded.certificates}
            wanted |= recorded.unrevoked(stored)
            if wanted != stored:
                write_atomically(self._members_path, public_text(wanted), 0o644, name_of(self.id))
        except (KeysError, OSError) as error:
            log.warning("members.pem does not follow the record", reason=str(error))
        self.learn(stored)

    def renew(self) -> None:
        """Reload `members.pem`, the file with all trusted certificates, if it has changed
        on disk.
        """
        stamp = _file_stamp(self._members_path)
        if stamp != self._stamp:
            self._stamp = stamp
            try:
                self.learn(certificates_in(self._members_path))
            except KeysError as error:
                log.error("keys not renewed", reason=str(error))

    async def keep_renewed(self) -> None:
        """Poll `members.pem`, the file with all certificates, until cancelled; reload it when it
        changes.
        """
        while True:
            await asyncio.sleep(RENEW_S)
            self.renew()

    def keys_of(self, ids: Collection[NodeId]) -> tuple[tuple[NodeId, bytes], ...]:
        """Return (id, public key) for each of `ids` that is known, sorted by id."""
        return tuple((id, key) for id, key in sorted(self.public.items()) if id in ids)

    def peer_id(self, tls: ssl.SSLObject) -> NodeId | None:
        """Return the id of the node at the other end of a TLS connection, from its certificate;
        None if the certificate identifies no node.
        """
        return self._ids.get(tls.getpeercert(binary_form=True) or b"")


def generate(directory: Path, ids: Iterable[NodeId], anew: bool = False) -> list[NodeId]:
    """Create a key for each of `ids` that has none, and return the ids that got a new key.  If
    `anew` is true, existing keys are replaced too.

    Raises KeysError, OSError.
    """
    directory.mkdir(parents=True, exist_ok=True)
    path = directory / MEMBERS
    certificates = certificates_in(path) if path.exists() else {}
    new = [id for id in ids if anew or id not in certificates]
    for id in new:
        seed = random.token_bytes(_KEY_BYTES)
        certificates[id] = _certificate(name_of(id), seed)
        text = _pem("PRIVATE KEY", _PRIVATE_KEY_PREFIX + seed) + _pem(
            "CERTIFICATE", certificates[id]
        )
        write_atomically(directory / f"{name_of(id)}.pem", text, 0o600)
    if new:
        write_atomically(path, public_text(certificates), 0o644)
    return new


def public_text(certificates: Mapping[NodeId, bytes]) -> str:
    """Return `certificates` in the format of `members.pem`."""
    return "".join(
        f"{name_of(id)}\n{_pem('CERTIFICATE', der)}" for id, der in sorted(certificates.items())
    )


def keyring(config: Config) -> Keyring:
    """Load and return the keyring of the node that `config` describes.

    If all members run on this machine and no key directory is configured, missing keys are
    generated first.  Raises KeysError, OSError.
    """
    directory = Path(config.keys) if config.keys else Path(config.data).parent / "keys"
    founders = config.initial_members()
    if not config.keys and all(address.here_only for address in founders.values()):
        generate_at_once(directory, [*founders, CLIENT])
        if config.node not in certificates_in(directory / MEMBERS):  # a node that joins later
            generate(directory, [config.node])
    return Keyring(directory, config.node)


def _file_stamp(path: Path) -> tuple[int, int]:
    """Return the modification time and inode of `path`, to detect when the file is replaced."""
    try:
        status = path.stat()
    except OSError:
        return 0, 0
    return status.st_mtime_ns, status.st_ino


def generate_at_once(directory: Path, ids: Iterable[NodeId]) -> None:
    """Create the signing keys of the nodes `ids` in `directory`, unless keys exist there already.

    This is atomic, so all nodes of a local cluster may call it at the same time.

    Raises KeysError, OSError.
    """
    if (directory / MEMBERS).exists():
        return
    directory.parent.mkdir(parents=True, exist_ok=True)
    temporary = Path(tempfile.mkdtemp(prefix=".keys-", dir=directory.parent))
    generate(temporary, ids)
    try:
        temporary.rename(directory)
    except OSError:
        if not (directory / MEMBERS).exists():
            raise
        for path in temporary.iterdir():  # another node created the keys first; use those
            path.unlink()
        temporary.rmdir()
    sync_directory(directory.parent)


def certificates_in(path: Path) -> dict[NodeId, bytes]:
    """Read the PEM file at `path`, and return a map from node id to certificate.  Raises
    KeysError.
    """
    try:
        text = path.read_text(encoding="utf-8")
    except OSError as error:
        command = f"comitia keys generate {path.parent} n1 n2 n3 n4 c1"
        raise KeysError(f"{path}: {error.strerror}; make keys: {command}") from error
    begin, end = "-----BEGIN CERTIFICATE-----", "-----END CERTIFICATE-----"
    certificates = {}
    try:
        for part in text.split(begin)[1:]:
            der = ssl.PEM_cert_to_DER_cert(begin + part[: part.index(end) + len(end)])
            offset = der.rindex(_COMMON_NAME_OID) + len(_COMMON_NAME_OID)
            name = der[offset + 2 : offset + 2 + der[offset + 1]].decode()
            public_in(der)
            certificates[number_of(name)] = der
    except (ValueError, IndexError) as error:
        raise KeysError(f"{path}: not certificates with Ed25519 keys: {error}") from error
    return certificates


def replica_keys(path: Path) -> dict[NodeId, bytes]:
    """Return the replicas' public keys in a members.pem, or in its directory.  Raises KeysError."""
    path = path if path.is_file() else path / MEMBERS
    keys = {id: public_in(der) for id, der in certificates_in(path).items() if id > 0}
    if not keys:
        raise KeysError(f"{path} has no certificate of a replica")
    return keys


def _read_seed(path: Path) -> bytes:
    """Read an Ed25519 private key from the file at `path`, and return its 32-byte seed.

    Raises KeysError if the file is invalid, or if other users can access it.
    """
    try:
        if stat.S_IMODE(path.stat().st_mode) & (stat.S_IRWXG | stat.S_IRWXO):
            raise KeysError(f"{path}: others may read this private key; chmod 600 {path}")
        text = path.read_text(encoding="utf-8")
    except OSError as error:
        command = f"comitia keys generate {path.parent} {path.stem}"
        raise KeysError(f"{path}: {error.strerror}; make it: {command}") from error
    _, _, rest = text.partition("-----BEGIN PRIVATE KEY-----")
    try:
        der = b64decode(rest.partition("-----END PRIVATE KEY-----")[0])
    except ValueError as error:
        raise KeysError(f"{path}: no private key: {error}") from error
    if not der.startswith(_PRIVATE_KEY_PREFIX) or len(der) != len(_PRIVATE_KEY_PREFIX) + _KEY_BYTES:
        raise KeysError(f"{path}: no private key of the kind Ed25519")
    return der[-_KEY_BYTES:]


def public_in(certificate: bytes) -> bytes:
    """Return the public key in a certificate.  Raises ValueError."""
    offset = certificate.index(_PUBLIC_KEY_PREFIX) + len(_PUBLIC_KEY_PREFIX)
    return certificate[offset : offset + _KEY_BYTES]


def _signing_key(seed: bytes) -> SigningKey:
    """Return the Ed25519 signing key for `seed`.  Raises KeysError if PyNaCl is not installed."""
    try:
        from nacl.signing import SigningKey
    except ModuleNotFoundError as error:
        raise KeysError(f"keys need PyNaCl: {pip_install('pynacl')}") from error
    return SigningKey(seed)


def sign(seed: bytes, statement: bytes) -> bytes:
    """Return the signature of `statement` by the private key `seed`."""
    return bytes(_signing_key(seed).sign(statement).signature)


def is_signed(seed: bytes, statement: bytes, signature: bytes) -> bool:
    """Return whether `signature` was made with `seed`, which gives a statement only one."""
    return hmac.compare_digest(sign(seed, statement), signature)


def _certificate(name: str, seed: bytes) -> bytes:
    """Return a self-signed X.509 certificate (RFC 5280) with the subject `name`.

    `seed` is the Ed25519 private key.
    """
    key = _signing_key(seed)
    body = _certificate_body(name, bytes(key.verify_key), random.token_bytes(_SERIAL_BYTES))
    return _with_signature(body, bytes(key.sign(body).signature))


def is_self_signed(id: NodeId, certificate: bytes) -> bool:
    """Return whether the owner of the key in `certificate` has made it for `id` with `generate`.

    Only that exact form passes, so TLS and this module cannot read different keys or names in it.
    """
    from nacl.exceptions import CryptoError
    from nacl.signing import VerifyKey

    public, signature = public_in(certificate), certificate[-_SIGNATURE_BYTES:]
    serial = certificate.partition(_ED25519)[0][-_SERIAL_BYTES:]
    body = _certificate_body(name_of(id), public, serial)
    try:
        VerifyKey(public).verify(body, signature)
    except CryptoError:
        return False
    return certificate == _with_signature(body, signature)


def _certificate_body(name: str, public_key: bytes, serial_number: bytes) -> bytes:
    subject = _der(
        _SEQUENCE, _der(_SET, _der(_SEQUENCE, _COMMON_NAME_OID + _der(_UTF8_STRING, name.encode())))
    )
    public = _PUBLIC_KEY_PREFIX + public_key
    version, serial = (
        _der(_VERSION, b"\x02\x01\x02"),
        _der(_INTEGER, b"\x01" + serial_number),
    )
    return _der(
        _SEQUENCE, version + serial + _ED25519 + subject + _UNLIMITED_VALIDITY + subject + public
    )


def _with_signature(body: bytes, signature: bytes) -> bytes:
    return _der(_SEQUENCE, body + _ED25519 + _der(_BIT_STRING, b"\0" + signature))


def _der(tag: int, content: bytes) -> bytes:
    """Return one value in the Distinguished Encoding Rules (X.690)."""
    size = len(content)
    length = size.to_bytes(max(1, (size.bit_length() + 7) // 8), "big")
    return (
        bytes([tag, *([] if size < _LONG_FORM else [_LONG_FORM | len(length)])]) + length + content
    )


def _pem(label: str, der: bytes) -> str:
    text = b64encode(der).decode()
    lines = "\n".join(text[start : start + 64] for start in range(0, len(text), 64))
    return f"-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n"


def write_atomically(path: Path, text: str, mode: int, writer: str = "") -> None:
    """Write a file atomically and durably; its permissions never exceed `mode`.

    Processes that may write it at the same time each give their name as `writer`.
    """
    temporary = path.with_name(f".{path.name}.making{writer}")
    temporary.unlink(missing_ok=True)
    with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w") as file:
        file.write(text)
        file.flush()
        sync(file.fileno())
    temporary.rename(path)
    sync_directory(path.parent)
