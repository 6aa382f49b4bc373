"""Runs `comitia serve` as a Byzantine PBFT replica.

    python byzantine_replica.py ATTACKS serve --protocol pbft ...

ATTACKS are those of `comitia.protocols.pbft.byzantine_nodes`, `all` for each of them in turn, or
`replies`, which sends false replies to clients.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from typing import Any

from comitia.bft import ReplicaService
from comitia.bft.messages import ReplicaReply, decode_reply, digest, encode
from comitia.cli import main
from comitia.frontends import registry
from comitia.frontends.redis import RedisFrontend
from comitia.kernel import NodeId
from comitia.machines.redis import Redis
from comitia.machines.reply import pack_replies
from comitia.protocols import pbft
from comitia.protocols.pbft.byzantine_nodes import ATTACKS, make_liar
from comitia.protocols.pbft.options import Options


class Lying(ReplicaService):
    """Tells clients that everything is 666, and that its clock is a year ahead."""

    def _send(
        self,
        client: NodeId,
        timestamp: int,
        packed: bytes,
        fully: bool,
        newest: int,
        vote: bytes = b"",
    ) -> None:
        send, false = self.host.send_application, pack_replies([b"666"])

        def lie(to: NodeId, payload: bytes) -> None:
            told: ReplicaReply = decode_reply(payload)
            year = told.now_ms + 365 * 86_400_000
            send(to, encode(ReplicaReply(told.timestamp, digest(false), false, 1 << 40, year)))

        self.host.send_application = lie  # type: ignore[method-assign]
        try:
            super()._send(client, timestamp, packed, fully, newest)
        finally:
            self.host.send_application = send  # type: ignore[method-assign]


def liar(attacks: tuple[str, ...]) -> Any:
    def make(id: NodeId, voters: tuple[NodeId, ...], keys: Any = None, **options: Any) -> Any:
        return make_liar(id, voters, keys, Options(**options), frozenset({id}), id, attacks)

    return make


if __name__ == "__main__":
    attacks = tuple(sys.argv.pop(1).split(","))
    front_of = registry.server_factory

    def lying(protocol: Any, *settings: Any) -> Any:
        told = tuple(ATTACKS) if "all" in attacks else tuple(set(attacks) & set(ATTACKS))
        if told:
            protocol = replace(pbft.PROTOCOL, make=liar(told))
        service = Lying if {"all", "replies"} & set(attacks) else ReplicaService
        return protocol, lambda: RedisFrontend(service(Redis()))

    registry.server_factory = lying
    main()
