"""The cache that is bounded in entries and in bytes."""

import pytest

from comitia.machines.bounded_cache import BoundedCache


@pytest.mark.parametrize(
    ("puts", "kept"),
    [
        ("a1 b1 c1 d1", "bcd"),
        ("a5 b5", "ab"),
        ("a5 b5 c1", "bc"),
        ("a5 b5 a5 a5 c1", "ac"),
        ("a1 b99", "b"),
        ("a99 b5 c5", "bc"),
    ],
)
def test_the_oldest_entries_make_room_for_the_newest(puts: str, kept: str) -> None:
    cache = BoundedCache(max_entries=3, max_bytes=10)
    cache.put("d", True, 10)
    cache.clear()
    for put in puts.split():
        cache.put(put[0], True, int(put[1:]))
    assert "".join(filter(cache.get, "abcd")) == kept
