"""The Redis hash type."""

from __future__ import annotations

from comitia.machines.redis.types.chunked_dict import ChunkedDict

SMALL = 512
SHORT = 64


class Hash(ChunkedDict[bytes]):
    """A Redis hash; while it is small, its fields keep their insertion order."""

    __slots__ = ()

    kind = "hash"

    def put(self, name: bytes, value: bytes) -> bool:
        """Set the field `name` to `value`; return whether the field is new."""
        new = super().put(name, value)
        if self.small and (len(name) > SHORT or len(value) > SHORT or self._count > SMALL):
            self.small = False
        return new

    def encoding(self) -> bytes:
        """Return the encoding that Redis would report."""
        return b"listpack" if self.small else b"hashtable"

    def _bytes(self, row: dict[bytes, bytes]) -> int:
        return super()._bytes(row) + sum(map(len, row.values()))
