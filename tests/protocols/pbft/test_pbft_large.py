"""Large requests are ordered, whatever requests came before them."""

from __future__ import annotations

from zlib import crc32

import pytest
from hand_world import HandWorld
from test_pbft_attacks import clean

from comitia.protocols.pbft import PROTOCOL, messages, state
from comitia.protocols.pbft.messages import ClientRequest
from comitia.sim.run import Settings

MIB = 1 << 20
EACH_WAY = pytest.mark.parametrize("authenticator", ["signatures", "macs"])


@pytest.mark.slow
@EACH_WAY
@pytest.mark.parametrize(
    ("size", "before"), [(4, [MIB, MIB // 2]), (4, [MIB // 3] * 5), (7, [10])], ids=str
)
def test_a_large_request_finds_its_place(authenticator: str, size: int, before: list[int]) -> None:
    """It has room once what came before is covered by a checkpoint, which must come."""
    cluster = HandWorld(PROTOCOL, size, authenticator=authenticator, checkpoint_every=8)
    for length in (*before, 4 * MIB, 1):
        cluster.propose(1, "x" * length)
    assert [len(value) for value in cluster.values(2)] == [*before, 4 * MIB, 1]
    assert cluster.nodes[2].executed.sequence <= 2 * 8


def weighed(request: ClientRequest) -> int:
    """As if operations had from 10 to 590 bytes."""
    return 10 + crc32(request.operation) % 580


@pytest.mark.slow
@EACH_WAY
def test_requests_of_all_sizes_find_their_place_among_liars_and_faults(
    authenticator: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The largest are larger than half of the window, in bytes, and the smallest a fiftieth."""
    monkeypatch.setattr(messages, "size_of", weighed)
    monkeypatch.setattr(messages, "PROOF_BYTES", 1)
    monkeypatch.setattr(state, "NEW_VIEW_BYTES", 3000)
    monkeypatch.setattr(state, "LARGEST_BATCH", 600)
    options = {"authenticator": authenticator, "max_message_bytes": 1}
    options |= {"checkpoint_every": 5, "window": 64}
    assert clean(range(8), Settings(options=options)) > 30
