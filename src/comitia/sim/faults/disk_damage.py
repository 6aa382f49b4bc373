"""Reading a disk back: the bytes that a crash leaves, with a torn tail or a flipped bit.

A run keeps values, not bytes: values share their common parts, and a crash requires no encoding.
Where a run has the fault `torn`, `rot` or `misdirected`, the bytes that would be on the disk are
made at that moment, damaged, and read back as a host does.  The checksum of a record covers its
place, so that a record written to the wrong place is not accepted there.
"""

from __future__ import annotations

import zlib

from comitia.kernel.stable_state import StableCodec, Values
from comitia.sim.host import Host
from comitia.sim.rng import Rng


def _frame(payload: bytes, place: int) -> bytes:
    """Return the encoded record of a difference."""
    head = zlib.crc32(payload, place).to_bytes(4, "little") + len(payload).to_bytes(4, "little")
    return head + payload


def _recover(codec: StableCodec, data: bytes) -> tuple[Values | None, int]:
    """Return the state given by the whole records of `data`, and the number of those records."""
    values, position, count = None, 0, 0
    while position + 8 <= len(data):
        checksum = int.from_bytes(data[position : position + 4], "little")
        end = position + 8 + int.from_bytes(data[position + 4 : position + 8], "little")
        payload = data[position + 8 : end]
        if end > len(data) or zlib.crc32(payload, count) != checksum:
            break
        values = codec.apply(values, payload)
        position, count = end, count + 1
    return values, count


def _records(host: Host, count: int) -> list[bytes]:
    """Return one record of everything durable, followed by the first `count` writes under way."""
    codec = host.restore
    assert codec is not None
    if not codec.names:
        return []  # nothing is ever written
    records: list[bytes] = []
    before = None
    for values in (host.durable, *(values for values, _ in host.pending[:count])):
        if values is not None:
            if payload := codec.difference(before, values):
                records.append(_frame(payload, len(records)))
            before = values
    return records


def check_torn_write(host: Host, survive: int, rng: Rng) -> None:
    """Check that the bytes left by a crash that `survive` writes outlive give exactly their state
    back.

    The next record, if one is under way, is torn: only some of its bytes are on disk.
    """
    codec = host.restore
    assert codec is not None
    whole = _records(host, survive)
    next_one = b"".join(_records(host, survive + 1)[len(whole) :])
    torn = next_one[: rng.below(len(next_one))] if next_one else b""
    values, count = _recover(codec, b"".join(whole) + torn)
    expected = host.pending[survive - 1][0] if survive else host.durable
    assert count == len(whole), f"n{host.id}: {count} records recovered of {len(whole)}"
    if whole:
        assert values == expected, f"n{host.id}: the disk gives back {values!r}, not {expected!r}"


def detects_bit_rot(host: Host, survive: int, rng: Rng) -> bool:
    """Flip one bit of the bytes that a crash leaves; return whether reading them back notices."""
    records = _records(host, survive)
    data = bytearray(b"".join(records))
    if not data:
        return True
    bit = rng.below(8 * len(data))
    data[bit // 8] ^= 1 << bit % 8
    return _detects_damage(host, bytes(data), len(records))


def detects_misdirected_write(host: Host, survive: int, rng: Rng) -> bool:
    """Write one record of those that a crash leaves to the place of another; return whether reading
    notices.  If there is only one record, one from an earlier use of its place replaces it.
    """
    records = _records(host, survive)
    if not records:
        return True
    landed = rng.below(len(records))
    stray = _frame(records[landed][8:], len(records))
    if len(records) > 1:
        stray = records[rng.choose([i for i in range(len(records)) if i != landed])]
    start = sum(map(len, records[:landed]))
    data = b"".join(records)
    data = data[:start] + stray + data[start + len(stray) :]
    return _detects_damage(host, data, len(records))


def _detects_damage(host: Host, data: bytes, count: int) -> bool:
    codec = host.restore
    assert codec is not None
    return _recover(codec, data)[1] < count
