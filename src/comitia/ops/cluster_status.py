"""Collects the statuses of all nodes of a cluster, given the HTTP address of any one of them."""

from __future__ import annotations

import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from comitia.clients.admin import STATUS_TIMEOUT_S, status_of
from comitia.node.admin.status import NodeStatus, PeerStatus
from comitia.ops.errors import OperationError
from comitia.system.addresses import Address

DEFAULT_NODES = ("127.0.0.1:7201", "127.0.0.1:7202", "127.0.0.1:7203")
"""The HTTP addresses of the nodes of `comitia up`."""
STALE_S = 2.0
"""If polling takes longer than this, all nodes that have answered are polled once more.

By then they have noticed why another node does not answer.
"""
MAX_IN_FLIGHT = 16
"""The number of nodes that are polled concurrently, so that a hung one delays no other."""


class ClusterUnreachable(OperationError):
    """No node of the cluster answers, or no leader can be reached."""


class ClusterStatus(NamedTuple):
    """The result of polling all nodes; each dictionary is keyed by node ID."""

    found: dict[int, NodeStatus]
    """The status of each node that answered."""
    failed: dict[int, str]
    """The error for each node that did not answer."""
    where: dict[int, str]
    """The HTTP address of each node that answered."""


def cluster_status(nodes: tuple[str, ...]) -> ClusterStatus:
    """Return the status of every node of a cluster, given the HTTP addresses `nodes` of some.

    If `nodes` is empty, use `DEFAULT_NODES`.  Raises ClusterUnreachable if no node answers.
    """
    try:
        return poll_nodes(nodes or DEFAULT_NODES)
    except ConnectionError as error:
        raise ClusterUnreachable(
            f"no node answers: {error}\nstart one with `comitia up`, or name one "
            "with --node HOST:PORT (its HTTP address)"
        ) from error


def service_addresses(nodes: tuple[str, ...], service: str) -> list[str]:
    """Return where the running members serve `service`, given the HTTP addresses `nodes` of some.

    The first of `nodes` that answers comes first.  Raises ClusterUnreachable.
    """
    cluster = cluster_status(nodes)
    addresses, reasons = [], dict(cluster.failed)
    for id, status in cluster.found.items():
        if status.outside is not None:
            reasons[id] = "it is not a member"
        elif service not in status.doors:
            reasons[id] = "the service is off"
        else:
            listener, http = Address.parse(status.doors[service]), Address.parse(cluster.where[id])
            if (
                listener.here_only and not http.here_only
            ):  # here, that port may be another cluster's
                reasons[id] = f"it listens only on {listener} of its own machine"
            else:
                # With TLS, the certificate is known to be valid for the host that has answered.
                same_host = listener.everywhere or listener.numeric.host == http.numeric.host
                addresses.append(str(Address(http.host, listener.port) if same_host else listener))
    if not addresses:
        details = "; ".join(f"n{id}: {reason}" for id, reason in sorted(reasons.items()))
        raise ClusterUnreachable(f"no node serves {service} to this machine ({details})")
    return addresses


def node_names(ids: Iterable[int]) -> str:
    """Return node IDs in the form that users see, such as "n1, n3"."""
    return ", ".join(f"n{id}" for id in sorted(ids))


def poll_nodes(nodes: Iterable[str], patience_s: float = STATUS_TIMEOUT_S) -> ClusterStatus:
    """Return the status of every node of the cluster, given the HTTP addresses `nodes` of some.

    The first node that answers and participates in the cluster supplies the addresses of the
    others.  Raises ConnectionError if none of `nodes` answers.
    """
    found: dict[int, NodeStatus] = {}
    failed: dict[int, str] = {}
    where: dict[int, str] = {}
    errors = []
    for at in nodes:
        try:
            first = status_of(at, patience_s)
        except (OSError, ValueError) as error:
            errors.append(f"{at}: {error}")
            continue
        found[first.node], where[first.node] = first, at
        if first.outside is None:
            break  # only an admitted node knows its peers
    if not found:
        raise ConnectionError("; ".join(errors))
    chosen = next(reversed(found.values()))
    cluster = chosen.cluster
    for id in [id for id, status in found.items() if status.cluster != cluster]:
        failed[id] = f"{where.pop(id)} is a node of another cluster, {found.pop(id).cluster}"
    peers = [peer for peer in chosen.peers if peer.node not in found]
    if not peers:
        return ClusterStatus(found, failed, where)
    asked_s = time.monotonic()
    with ThreadPoolExecutor(min(MAX_IN_FLIGHT, len(peers))) as threads:
        answers = list(threads.map(lambda peer: _peer_status(peer, patience_s), peers))
    for peer, answer in zip(peers, answers, strict=True):
        if isinstance(answer, str):
            failed[peer.node] = answer
            continue
        assert peer.http is not None
        if answer.cluster != cluster:
            failed[peer.node] = f"a node of another cluster, {answer.cluster}, is at its address"
            continue
        if answer.node != peer.node:  # for instance after a replacement gave it a new ID
            failed[peer.node] = f"n{answer.node} answers where n{peer.node} was"
        found[answer.node], where[answer.node] = answer, peer.http
    if time.monotonic() - asked_s > STALE_S:
        with ThreadPoolExecutor(min(MAX_IN_FLIGHT, len(where))) as threads:
            newer = list(threads.map(lambda at: _status_or_error(at, patience_s), where.values()))
        found |= {status.node: status for status in newer if isinstance(status, NodeStatus)}
    return ClusterStatus(found, failed, where)


def _peer_status(peer: PeerStatus, patience_s: float) -> NodeStatus | str:
    """Return the status of `peer`, or the reason why it does not answer."""
    if peer.http is None:
        return (
            "its HTTP address is unknown; if it listens on loopback only, "
            "set http in its configuration"
        )
    return _status_or_error(peer.http, patience_s)


def _status_or_error(at: str, patience_s: float) -> NodeStatus | str:
    try:
        return status_of(at, patience_s)
    except (OSError, ValueError) as error:
        return str(error)
