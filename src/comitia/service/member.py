"""Assembles a node from its configuration, both for a server and inside a program."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from comitia.kernel import Protocol, replace
from comitia.node.application import Application
from comitia.node.assembly import assemble
from comitia.node.clocks import wall_ms
from comitia.node.config import Config, ConfigError
from comitia.node.host import Host
from comitia.node.listen_addresses import announce, places
from comitia.node.step_trace import Recorder
from comitia.node.storage.file_ownership import check_owners
from comitia.node.storage.node_id_change import renumbered
from comitia.node.storage.wal import SEGMENT_BYTES
from comitia.node.tls.certificates import Certificates
from comitia.node.tls.keyring import keyring


def host_of(
    config: Config,
    protocol: Protocol,
    application: Application,
    operated: bool = True,
    segment_bytes: int = SEGMENT_BYTES,
) -> Host:
    """Return the host that runs `application`; it is not started yet.

    `operated`: whether operators may reach it over HTTP. Raises Locked, BookError, SnapshotError,
    KeysError, CertificateError, ConfigError, OSError.
    """
    check_owners(Path(config.data))
    listed, config = config.node, renumbered(config)
    data, chosen = Path(config.data), options(config, protocol)
    ring = None if protocol.keys is None else keyring(config)
    certificates = None
    if config.tls:
        ids = {listed, config.node}
        certificates = Certificates(Path(config.tls), ids, config.tls_optional, data)
    if protocol.keys is not None and ring is not None:
        chosen["keys"] = protocol.keys(ring.seed, ring.public)
        chosen.setdefault("cluster", config.cluster)
    try:
        node = protocol.make(config.node, tuple(config.founders()), **chosen)
    except (TypeError, ValueError) as error:
        given = ", ".join(f"{name}={value}" for name, value in config.options.items())
        raise ConfigError(f"options {given}: {error}") from error
    known = places(config, listed if listed != config.node else 0)
    if not operated:
        known[-1] = replace(known[-1], http=None)
    host = assemble(
        node,
        protocol,
        config.cluster,
        data,
        known,
        application,
        config.founders(),
        ring or certificates,
        segment_bytes,
    )
    host.certificates = certificates
    if config.trace:
        host.recorder = Recorder(Path(config.trace), protocol, tuple(config.founders()))
    announce(host.links.book, known[-1], wall_ms())
    return host


def options(config: Config, protocol: Protocol) -> dict[str, Any]:
    """Return the protocol's options, with text from variables and flags converted to values."""
    found: dict[str, Any] = {}
    given: Mapping[str, Any] = config.options
    for name, value in given.items():
        if isinstance(value, str) and value.isdecimal():
            value = int(value)
        elif value in ("true", "false"):
            value = value == "true"
        found[name] = value
    return found
