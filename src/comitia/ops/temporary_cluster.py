"""Temporary clusters of any protocol on this machine, for benchmarks, torture and tests."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from comitia import protocols
from comitia.frontends.registry import min_cluster_size
from comitia.kernel import Protocol
from comitia.node.config import Config, ConfigError, pairs
from comitia.ops.local_cluster import LocalCluster, LocalGateway, Ports
from comitia.service.member import options


def protocol_options(protocol: Protocol, given: str) -> str:
    """Return the `--options` of `comitia serve` that correspond to the `given` ones.

    Where members may lie, none of them can write alone.  Raises ConfigError.
    """
    chosen = pairs(given)
    if protocol.lies is not None:
        chosen.setdefault("members_ask", "false")
    members = tuple(range(1, min_cluster_size(protocol) + 1))
    try:
        protocol.make(1, members, **options(Config(options={**chosen}), protocol))
    except (TypeError, ValueError) as error:
        raise ConfigError(f"{protocol.name} takes no --options {given}: {error}") from error
    return ",".join(f"{name}={value}" for name, value in chosen.items())


def temporary_cluster(
    data: Path, name: str, settings: Mapping[str, str], nodes: int = 0
) -> LocalCluster:
    """Return a cluster of `nodes`, or the fewest that tolerate the loss of one; it is not started
    yet.

    Where members may lie, the cluster has a gateway, which serves the clients.  Raises ConfigError.
    """
    protocol = protocols.load(name)
    ports = Ports.free(max(nodes, min_cluster_size(protocol)) + 1)
    _, spare = ports.popitem()
    chosen = protocol_options(protocol, settings.get("options", ""))
    cluster = LocalCluster(data, ports, {"protocol": name, **settings, "options": chosen})
    if protocol.lies is not None:
        LocalGateway(cluster, spare.redis)
    return cluster
