"""The root of trust of an operator's command: who the replicas are, and their public keys."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from comitia.node.admin.attestation import SignedStatement, signed_bytes
from comitia.node.tls.keyring import MEMBERS, KeysError, certificates_in, public_in
from comitia.ops.byzantine.votes import max_faulty
from comitia.ops.errors import OperationError


class NoAgreement(OperationError):
    """Too few replicas say the same."""


@dataclass(frozen=True)
class Trust:
    """The replicas whose signatures count."""

    keys: Mapping[int, bytes]
    source: str
    """Where the keys come from, in words that follow "the keys"."""
    cluster: str | None = None
    """The name that the cluster must have, if the operator has given one."""

    @classmethod
    def of_keys(cls, directory: Path) -> Trust:
        """Trust all replicas in the `members.pem` of `directory`.  Raises KeysError."""
        path = directory if directory.is_file() else directory / MEMBERS
        keys = {id: public_in(der) for id, der in certificates_in(path).items() if id > 0}
        if not keys:
            raise KeysError(f"{path} has no certificate of a replica")
        return cls(keys, f"in {path}")

    @classmethod
    def of_client_file(cls, path: Path) -> Trust:
        """Trust the members in a client.toml.  Raises ConfigError and KeysError.

        If they are too few to outvote a liar, and there are enough certificates, all those count.
        """
        from comitia.bft.client_file import parse_client_file

        file = parse_client_file(path)
        known, members = cls.of_keys(Path(file.keys)), file.addresses()
        if missing := members.keys() - known.keys.keys():
            raise KeysError(f"n{min(missing)} is missing from the keys {known.source}")
        incomplete = max_faulty(len(known.keys)) and not max_faulty(len(members))
        keys = known.keys if incomplete else {id: known.keys[id] for id in members}
        return cls(keys, known.source, file.cluster)

    @property
    def needed(self) -> int:
        """f + 1: any set of this many trusted replicas contains a correct one."""
        return max_faulty(len(self.keys)) + 1

    def accepts(self, attestation: SignedStatement) -> bool:
        """Return whether a trusted replica has signed `attestation`."""
        from comitia.protocols.pbft.keys import Ed25519  # other clusters need not import PBFT

        return Ed25519.of(b"", self.keys).verify(
            attestation.replica, signed_bytes(attestation.statement), attestation.signature
        )


@dataclass
class OperatorSettings:
    """What the operator has configured for this process."""

    trust: Trust | None = None

    @contextmanager
    def trusting(self, trust: Trust) -> Iterator[None]:
        """Let all operations inside a `with` block rest on `trust`."""
        previous, self.trust = self.trust, trust
        try:
            yield
        finally:
            self.trust = previous


configured = OperatorSettings()
"""The `comitia` command sets this from `--keys` or `--client-config`."""
