"""Fuzz targets for what members send each other and store.

The targets add the checksums to their inputs, since a search would never get past them.
"""

import shutil
from contextlib import closing, suppress
from typing import Union

import msgspec
from fuzz_target import NOW_MS, target
from hand_world import HandWorld
from msgspec import inspect as types

from comitia import protocols
from comitia.frontends.registry import servable_protocols, server_factory
from comitia.kernel import DecodeError
from comitia.kernel.stable_state import StableCodec
from comitia.machines.cluster_state import LEVEL
from comitia.machines.etcd.machine import encode
from comitia.machines.exactly_once import Batch, encode_batch
from comitia.machines.zookeeper.wire_records import INT
from comitia.node.storage import backup_file
from comitia.node.storage.durable_state import read_state
from comitia.node.storage.wal import Wal
from comitia.node.storage.wal_segment import CHANGE, CorruptLog, Identity
from comitia.node.transport import address_book, frames, handshake, peer_status
from comitia.ops.backup import BackupFailed, verify_backup
from comitia.service.contents import messages as content_messages

SEPARATOR = b"|||"
ARRAY_16 = 0xDC


def sample(kind, rng, depth=0):
    """Return a random value of a type that msgspec describes."""

    def inner(each):
        return sample(each, rng, depth + 1)

    length = rng.randint(1, 2) if depth < 4 else 0
    match kind:
        case types.StructType() | types.NamedTupleType():
            values = {field.name: inner(field.type) for field in kind.fields}
            return kind.cls(**values)
        case types.UnionType():
            return inner(rng.choice(kind.types))
        case types.Metadata():
            return inner(kind.type)
        case types.TupleType():
            return tuple(map(inner, kind.item_types))
        case types.CollectionType():
            return tuple(inner(kind.item_type) for _ in range(length))
        case types.DictType():
            return {inner(kind.key_type): inner(kind.value_type) for _ in range(length)}
        case types.LiteralType():
            return rng.choice(kind.values)
    scalars = {types.IntType: 3, types.StrType: "text", types.BytesType: b"bytes"}
    return (scalars | {types.BoolType: True, types.FloatType: 0.5}).get(type(kind))


def with_nested_field(data):
    """Add a field of deeply nested arrays to the MessagePack array after the first byte."""
    length_at = 3 if data[1] == ARRAY_16 else 1
    longer = bytearray(data)
    longer[length_at] += 1
    return bytes(longer) + b"\x91" * 5000 + b"\0"


@target("node.transport", "kernel.codec", "service.contents.messages")
def peer_frames(rng, folder):
    """The first byte of an input chooses the kind of its payload."""
    pack, codecs = msgspec.msgpack.encode, [protocols.load(n).codec for n in servable_protocols()]
    payloads = [
        (handshake.Handshake, pack, handshake.decode, handshake.HandshakeError),
        (peer_status.PeerReport, pack, peer_status.decode, peer_status.ReportError),
        (
            tuple[address_book.AddressEntry],
            pack,
            address_book.decode,
            address_book.AddressBookError,
        ),
        (content_messages.Message, lambda each: b"-" + pack(each), content_messages.decode, ()),
        *((Union[c.messages], c.encode, c.decode, DecodeError) for c in codecs),  # noqa: UP007
    ]

    def run(data):
        with suppress(frames.FrameError):
            frames.FrameReader().feed(data)
        kind, payload = sum(data[:1]) % len(payloads), data[1:]
        framed, reader = frames.frame(kind, payload), frames.FrameReader()
        cut = sum(data) % len(framed)
        assert reader.feed(framed[:cut]) + reader.feed(framed[cut:]) == [(kind, payload)]
        _, _, decode, refusal = payloads[kind]
        with suppress(refusal):
            decode(payload)

    inputs = []
    for number, (kind, write, _, _) in enumerate(payloads):
        described = types.type_info(kind)
        for each in getattr(described, "types", [described] * 4):
            inputs.append(bytes([number]) + write(sample(each, rng)))
    return run, [
        *inputs,
        *(each.replace(b"text", b"\xffext") for each in inputs),
        *map(with_nested_field, inputs),
    ]


@target("node.storage", "kernel.stable_state", "kernel.persistent")
def logs(rng, folder):
    """The first byte of an input chooses the protocol, and that of each record its kind."""
    codecs, inputs, identity = [], [], Identity("comitia", 1, "any", 1)
    for number, name in enumerate(("raft", "multipaxos", "viewstamped", "zab")):
        world, before, records = HandWorld(protocols.load(name)), None, []
        codecs.append(codec := StableCodec(type(world.nodes[1])))
        world.elect(1)
        for value in "abc":
            world.propose(1, value)
            if value == "b":
                world.compact(1)
            now = codec.values(world.nodes[1])
            records.append(bytes([CHANGE]) + codec.difference(before, now))
            before = now
        inputs.append(bytes([number]) + SEPARATOR.join(records))

    def opened():
        return closing(Wal(folder / "data/wal", identity, segment_bytes=1 << 14))

    def run(data):
        shutil.rmtree(folder / "data", ignore_errors=True)
        with opened() as log:
            list(log.recover())
            log.append([(sum(each[:1]), each[1:]) for each in data[1:].split(SEPARATOR)])
        with opened() as log, suppress(CorruptLog):
            return read_state(log, codecs[sum(data[:1]) % len(codecs)])

    assert all(map(run, inputs))
    return run, inputs


@target(
    "ops.backup", "machines.multiplexer", "machines.exactly_once", "machines.redis.databases",
    "machines.redis.types", "machines.etcd", "machines.zookeeper", "machines.locks",
)  # fmt: skip
def backups(rng, folder):
    """An input has the chunks of a snapshot."""
    header = backup_file.BackupHeader("comitia", "raft", "1", 1, 1, 1, (1,), NOW_MS)

    def run(data):
        backup_file.write(folder / "backup", header, data.split(SEPARATOR))
        with backup_file.Backup(folder / "backup", sealed=False) as backup, suppress(BackupFailed):
            return verify_backup(backup)

    def state_after(*commands):
        service = server_factory(protocols.load("raft"))[1]().application
        batch = Batch(1, 1, 1, 1, NOW_MS, [[b"LEVEL", b"%d" % LEVEL], *commands])
        service.apply(1, encode_batch(batch))
        return SEPARATOR.join(service.snapshot())

    of_redis = b"SET k v EX 9|RPUSH l 1|HSET h f v|ZADD z 1 m|XADD s 1-1 f v|XGROUP CREATE s g 0"
    lease = [b"etcd", b"GRANT", b"", encode({"ID": 1, "TTL": 9})]
    inputs = [
        state_after(*(each.split() for each in of_redis.split(b"|"))),
        state_after(lease, [b"etcd", b"PUT", b"", encode({"key": b"k", "lease": 1})]),
        state_after([b"zookeeper", b"OPEN", INT.pack(30_000), b"secret"]),
    ]
    assert all(map(run, inputs))
    return run, inputs
