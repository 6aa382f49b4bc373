"""The common part of `comitia backup` and `comitia restore`: reading a backup and describing it."""

from __future__ import annotations

import re
from collections import Counter
from typing import TYPE_CHECKING, Any

import click
import msgspec

from comitia.node.storage.backup_file import Backup

if TYPE_CHECKING:
    from comitia.service.replicated import ReplicatedService

_KEYS = re.compile(r"(?:keys|nodes)=(\d+)")


class BackupSummary(msgspec.Struct, kw_only=True):
    """The contents of a backup, after all of it was read."""

    file: str
    cluster: str
    protocol: str
    version: str
    slot: int
    epoch: int
    voters: tuple[int, ...]
    taken: str
    """The time of the backup, in UTC."""
    keys: int
    """Those of all databases and of etcd, and ZooKeeper's nodes."""
    services: dict[str, int]
    """The same by service, for those that have data."""
    size: int
    """Bytes of state."""
    digest: str

    def lines(self) -> list[str]:
        """Return a description."""
        voters = ", ".join(f"n{id}" for id in self.voters)
        each = ", ".join(f"{name} {count:,}" for name, count in self.services.items())
        return [
            f"{self.file}: {self.keys:,} key{'s' * (self.keys != 1)}, {self.size:,} bytes of state",
            *[f"  keys by service: {each}"] * bool(each),
            f"  cluster {self.cluster} ({self.protocol}, voters {voters}), after slot {self.slot}",
            f"  taken {self.taken} by version {self.version}; every checksum and the digest fit",
            f"  digest {self.digest}",
        ]


def load_backup(backup: Backup) -> ReplicatedService:
    """Return a service with all of `backup` in its machine.

    Raises ClickException if it is damaged, or of a version unknown to this one.
    """
    from comitia import protocols
    from comitia.frontends.registry import server_factory
    from comitia.kernel import DecodeError
    from comitia.node.storage.backup_file import BackupError
    from comitia.service.replicated import ReplicatedService

    header = backup.header
    try:
        _, front = server_factory(protocols.load(header.protocol))
        service = front().application
        assert isinstance(service, ReplicatedService), "a backup is of a log"
        service.restore(backup.chunks())
    except BackupError as error:
        raise click.ClickException(f"{error}; take another, or use an older one") from error
    except (DecodeError, LookupError) as error:
        raise click.ClickException(
            f"{backup.path}: sound, but made by version {header.version} and not understood by "
            f"this one: {error}"
        ) from error
    return service


def verify_backup(backup: Backup) -> BackupSummary:
    """Read all of `backup`; seal it if it is not sealed yet.  Raises the errors of
    `load_backup`."""
    from datetime import UTC, datetime

    from comitia.machines.zookeeper.tree import RESERVED

    header, service = backup.header, load_backup(backup)
    digest = service.digest()
    if not backup.sealed:
        backup.close_with(digest)
    assert backup.seal is not None
    if backup.seal.digest != digest:
        raise click.ClickException(
            f"{backup.path}: every checksum fits, but not the digest of the state: it was made by "
            f"version {header.version}, which understands it differently"
        )
    keys: Counter[str] = Counter()
    for name, fact in service.sessions.machine.facts().items():
        if found := _KEYS.match(fact):
            keys["redis" if name.startswith("db") else name] += int(found[1])
    keys["zookeeper"] -= len(RESERVED)  # every tree has these
    taken = datetime.fromtimestamp(header.taken_ms / 1000, UTC)
    return BackupSummary(
        file=str(backup.path),
        cluster=header.cluster,
        protocol=header.protocol,
        version=header.version,
        slot=header.slot,
        epoch=header.epoch,
        voters=header.voters,
        taken=taken.isoformat(timespec="seconds"),
        keys=(+keys).total(),
        services=dict(+keys),
        size=backup.seal.size,
        digest=digest.hex(),
    )


def show(held: BackupSummary, output: str, **more: Any) -> None:
    """Print `held`, as text or with `more` as JSON."""
    if output == "json":
        click.echo(msgspec.json.encode(msgspec.to_builtins(held) | more))
    else:
        click.echo("\n".join(held.lines()))
