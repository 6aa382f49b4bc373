"""Compares PBFT with signatures and with MACs: its CPU profile, and SETs through a gateway.

    python benchmarks/pbft.py [--seconds 2] [--rounds 3]

First, four replicas run in this process, with real keys and the codecs of the network and the disk,
but without I/O.  The table shows the CPU time that all four need for one request, by its number of
commands.  Then the load of `comitia bench` runs against four processes and a gateway.  The best
round counts, because other programs may be using the machine.
"""

from __future__ import annotations

import tempfile
import time
from collections import defaultdict, deque
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path
from typing import Any

from harness import argument_parser

from comitia.bench.redis_load import RedisLoad, measure_redis
from comitia.bft.messages import timestamp
from comitia.kernel import Message, NodeId, Out
from comitia.kernel.stable_state import StableCodec, Values
from comitia.machines.exactly_once import Batch, encode_batch
from comitia.ops.temporary_cluster import temporary_cluster
from comitia.protocols.pbft import PROTOCOL, Ed25519, PbftReplica, make, public_key
from comitia.protocols.pbft import keys as crypto
from comitia.protocols.pbft.keys import signed
from comitia.protocols.pbft.messages import ClientRequest

AUTHENTICATORS = ("signatures", "macs")
BATCHES = (1, 16, 128, 1024)
PARTS = ("crypto", "codec", "disk format", "protocol")
LOADS = [RedisLoad(name, "set", *how) for name, how in
         {"1": (1, 1), "64": (64, 1), "256": (256, 1), "64 x 16": (64, 16)}.items()]  # fmt: skip


class CpuProfile:
    """The CPU seconds of each part of the work, excluding the parts that it calls."""

    def __init__(self) -> None:
        self.spent: dict[str, float] = defaultdict(float)
        self._inner = 0.0

    def timed(self, part: str, act: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap `act` so that its CPU time counts for `part`."""

        def run(*arguments: Any) -> Any:
            before, self._inner = self._inner, 0.0
            began = time.thread_time()
            try:
                return act(*arguments)
            finally:
                whole = time.thread_time() - began
                self.spent[part] += whole - self._inner
                self._inner = before + whole

        return run


class TimedKeys:
    """Wraps keys so that signing and verifying count as "crypto"."""

    def __init__(self, keys: Ed25519, profile: CpuProfile) -> None:
        self.sign = profile.timed("crypto", keys.sign)
        self.verify = profile.timed("crypto", keys.verify)
        self.public_of = keys.public_of

    def knowing(self, public: object) -> TimedKeys:
        """Return these keys: the membership never changes here."""
        return self


class EncodingOut(Out):
    """Encodes one replica's messages, and puts them into the other replicas' inboxes."""

    def __init__(self, id: NodeId, cluster: InProcessCluster) -> None:
        self.id, self.cluster = id, cluster
        self._last: tuple[Message | None, bytes] = (None, b"")

    now = 0

    def send(self, to: NodeId, message: Message) -> None:
        if to == self.id:
            self.cluster.inbox[to].append((to, message))
            return
        if message is not self._last[0]:
            self._last = message, self.cluster.encode(message)
        self.cluster.inbox[to].append((self.id, self._last[1]))

    def deliver(self, slot: int, value: bytes) -> None:
        self.cluster.delivered += 1

    def set_timer(self, timer: str, after: tuple[int, int]) -> None:
        """Ignore timers: no message is late here."""

    def cancel_timer(self, timer: str) -> None:
        """See `set_timer`."""


class InProcessCluster:
    """Four replicas that take turns in one thread."""

    def __init__(self, authenticator: str) -> None:
        self.profile = CpuProfile()
        self.seeds = {id: bytes([id + 9]) * 32 for id in (-1, 1, 2, 3, 4)}
        public = {id: public_key(seed) for id, seed in self.seeds.items()}
        self.client = Ed25519.of(self.seeds[-1], public)
        self.encode = self.profile.timed("codec", PROTOCOL.codec.encode)
        self._decode = self.profile.timed("codec", PROTOCOL.codec.decode)
        self.delivered = 0
        self.inbox: dict[NodeId, deque[tuple[NodeId, Any]]] = {}
        self.nodes: dict[NodeId, PbftReplica] = {}
        self.disk: dict[NodeId, Values] = {}
        # Each replica gets its own cache of verified signatures, as in separate processes.
        check = crypto._is_signed.__wrapped__
        self._checks = {id: lru_cache(1 << 14)(check) for id in (1, 2, 3, 4)}
        self._stable = StableCodec(PbftReplica)
        self._difference = self.profile.timed("disk format", self._stable.difference)
        self._step = self.profile.timed("protocol", self._steps)
        for id in (1, 2, 3, 4):
            keys: Any = TimedKeys(Ed25519.of(self.seeds[id], public), self.profile)
            node = make(id, (1, 2, 3, 4), keys, authenticator=authenticator, members_ask=False)
            self.nodes[id], self.inbox[id] = node, deque()
            self.disk[id] = self._stable.values(node)
            node.on_start(EncodingOut(id, self))

    def execute(self, number: int, commands: int) -> None:
        """Submit a request with `commands` SETs, and run until every replica has executed it."""
        words = [[b"SET", b"key:%012d" % n, b"xxx"] for n in range(commands)]
        operation = encode_batch(Batch(-1, 1, number, number, 1, words))
        request = ClientRequest(-1, timestamp(1, number), operation)
        frame = PROTOCOL.codec.encode(signed(request, self.client, "comitia", 0))
        for inbox in self.inbox.values():
            inbox.append((-1, frame))
        while any(self.inbox.values()):
            for id, inbox in self.inbox.items():
                if inbox:
                    came = [(src, self._read(what)) for src, what in inbox]
                    inbox.clear()
                    self._step(id, came)

    def _read(self, what: Any) -> Message:
        message: Message = self._decode(what) if isinstance(what, bytes) else what
        return message

    def _steps(self, id: NodeId, came: list[tuple[NodeId, Message]]) -> None:
        node, wire = self.nodes[id], EncodingOut(id, self)
        crypto._is_signed = self._checks[id]
        for src, message in came:
            node.on_message(src, message, wire)
        node.on_turn(wire)
        values = self._stable.values(node)
        self._difference(self.disk[id], values)
        self.disk[id] = values


def in_one_process(rounds: int) -> None:
    """Print each part's share of the CPU time, for each authenticator and batch size."""
    heads = "".join(f"{part:>13}" for part in PARTS)
    print(f"{'commands a request':32}{heads}{'us':>9}{'commands/s':>13}")
    for authenticator in AUTHENTICATORS:
        for commands in BATCHES:
            best: dict[str, float] | None = None
            cluster, number = InProcessCluster(authenticator), 0
            for _ in range(rounds):
                cluster.profile.spent.clear()
                for _ in range(64):
                    number += 1
                    cluster.execute(number, commands)
                spent = dict(cluster.profile.spent)
                if best is None or sum(spent.values()) < sum(best.values()):
                    best = spent
            assert best is not None and cluster.delivered == 4 * number
            whole = sum(best.values()) / 64
            parts = "".join(f"{best.get(part, 0) / 64 / whole:13.0%}" for part in PARTS)
            name = f"{authenticator}, {commands}"
            print(f"{name:32}{parts}{whole * 1e6:9,.0f}{commands / whole:13,.0f}")


def through_a_gateway(seconds: float, rounds: int) -> None:
    """Print the SETs per second that clients reach through a gateway."""
    print(
        f"\n{'SET/s through a gateway, clients':32}{''.join(f'{each.name:>13}' for each in LOADS)}"
    )
    for authenticator in AUTHENTICATORS:
        with tempfile.TemporaryDirectory() as directory:
            cluster = temporary_cluster(Path(directory), "pbft", {"log-level": "warning"})
            cluster.settings["options"] += f",authenticator={authenticator}"
            cluster.start_all()
            assert cluster.gateway is not None
            cluster.gateway.start()
            cluster.gateway.wait_until_served()
            list(cluster.wait_until_served())
            try:
                at = cluster.addresses(())
                rates = [
                    max(
                        load.per_second(measure_redis(load, at, seconds, 10_000, 3))
                        for _ in range(rounds)
                    )
                    for load in LOADS
                ]
            finally:
                cluster.stop()
        print(f"{authenticator:32}{''.join(f'{rate:13,.0f}' for rate in rates)}", flush=True)


if __name__ == "__main__":
    parser = argument_parser(__doc__)
    parser.add_argument("--seconds", type=float, default=2, help="how long each load lasts")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    in_one_process(arguments.rounds)
    through_a_gateway(arguments.seconds, arguments.rounds)
