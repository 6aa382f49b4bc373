"""HPACK, the header compression of HTTP/2 (RFC 7541), as a server needs it.

Clients send the same headers again and again, as indexes into a table.  A block that does not
change the table keeps its meaning until another one does, so the decoder remembers the meaning.
The server's own blocks never use the table: they are constant bytes.
"""

from __future__ import annotations

from collections import deque

TABLE = 4096
"""The size of the dynamic table: the default, which this server never changes."""
LONGEST = 64 << 10
"""The most bytes that the headers of a request may have when they are decoded."""
_ENTRY = 32  # section 4.1: each entry counts this much more than its bytes
_REMEMBERED, _SHORT = 64, 512

_STATIC = [  # appendix A; ~ stands for a space
    (name, value.replace(b"~", b" "))
    for entry in b"""
:authority :method=GET :method=POST :path=/ :path=/index.html :scheme=http :scheme=https
:status=200 :status=204 :status=206 :status=304 :status=400 :status=404 :status=500
accept-charset accept-encoding=gzip,~deflate accept-language accept-ranges accept
access-control-allow-origin age allow authorization cache-control content-disposition
content-encoding content-language content-length content-location content-range content-type
cookie date etag expect expires from host if-match if-modified-since if-none-match if-range
if-unmodified-since last-modified link location max-forwards proxy-authenticate
proxy-authorization range referer refresh retry-after server set-cookie
strict-transport-security transfer-encoding user-agent vary via www-authenticate
""".split()
    for name, _, value in [entry.partition(b"=")]
]

_LENGTHS = bytes.fromhex(  # appendix B: the code is canonical, so its lengths define it
    "0d171c1c1c1c1c1c1c181e1c1c1e1c1c1c1c1c1c1c1c1e1c1c1c1c1c1c1c1c1c"
    "060a0a0c0d06080b0a0a080b080606060505050606060606060607080f060c0a"
    "0d06070707070707070707070707070707070707070707070807080d130d0e06"
    "0f05060506050606060507070606060506070605050607070707070f0b0e0d1c"
    "1416141416161617161717171717181718181617181717171715161716171718"
    "1615141616171715171616181516171715151615171617171416161617161617"
    "1a1a1413161716191a1a1a1b1b1a181913151a1b1b1a1b1815151a1a1c1b1b1b"
    "14181415161515171616191918181a171a1b1a1a1b1b1b1b1b1c1b1b1b1b1b1a"
    "1e"
)
_END = 256


def _codes() -> dict[int, int]:
    """Return the symbol of each code; a code is written with a 1 before its bits."""
    codes, code, bits = {}, 1, 0
    for length, symbol in sorted((length, symbol) for symbol, length in enumerate(_LENGTHS)):
        code <<= length - bits
        codes[code], code, bits = symbol, code + 1, length
    return codes


_CODES = _codes()
_STEPS: dict[int, tuple[int, bytes]] = {}
"""By the bits that are left over and the next byte: the bits left over then, and the symbols."""


class Undecodable(ValueError):
    """A header block is malformed; the decoder cannot be used any more."""


def _step(bits: int, byte: int) -> tuple[int, bytes]:
    symbols = []
    for shift in range(7, -1, -1):
        bits = bits << 1 | byte >> shift & 1
        if (symbol := _CODES.get(bits)) == _END:
            raise Undecodable("a string contains the end of the Huffman code")
        if symbol is not None:
            symbols.append(symbol)
            bits = 1
    return bits, bytes(symbols)


def _unpacked(data: bytes) -> bytes:
    bits, text = 1, b""
    for byte in data:
        step = _STEPS.get(key := bits << 8 | byte)
        if step is None:
            step = _STEPS[key] = _step(bits, byte)
        bits = step[0]
        text += step[1]
    if bits > 0xFF or bits & (bits + 1):  # section 5.2: up to seven ones
        raise Undecodable("a string has wrong padding")
    return text


def _integer(block: bytes, at: int, mask: int) -> tuple[int, int]:
    """Return the integer with a prefix of `mask` (section 5.1), and the place behind it."""
    value = block[at] & mask
    if value < mask:
        return value, at + 1
    for shift in range(0, 35, 7):
        at += 1
        value += (block[at] & 0x7F) << shift
        if block[at] < 0x80:
            return value, at + 1
    raise Undecodable("an integer is too long")


def _string(block: bytes, at: int) -> tuple[bytes, int]:
    size, begin = _integer(block, at, 0x7F)
    text = block[begin : begin + size]
    if len(text) < size:
        raise Undecodable("a string is cut off")
    return _unpacked(text) if block[at] & 0x80 else text, begin + size


class Decoder:
    """Decodes the header blocks of one connection, in their order."""

    def __init__(self) -> None:
        self._table: deque[tuple[bytes, bytes]] = deque()  # the newest entry first
        self._size, self._most = 0, TABLE
        self._known: dict[bytes, dict[bytes, bytes]] = {}

    def decode(self, block: bytes) -> dict[bytes, bytes]:
        """Return the headers, which the caller must not change; of equal names the last counts.

        Raises Undecodable.
        """
        headers = self._known.get(block)
        if headers is None:
            try:
                headers, changed = self._decode(block)
            except IndexError:
                raise Undecodable("a block is cut off, or names a missing entry") from None
            if changed or len(self._known) >= _REMEMBERED:
                self._known.clear()
            if not changed and len(block) <= _SHORT:
                self._known[block] = headers
        return headers

    def _decode(self, block: bytes) -> tuple[dict[bytes, bytes], bool]:
        headers: dict[bytes, bytes] = {}
        at, size, changed, end = 0, 0, False, len(block)
        while at < end:
            first = block[at]
            if 0xBE <= first < 0xFF:  # section 6.1, for a recent entry
                name, value = self._table[first - 0xBE]
                at += 1
            elif first & 0x80:  # section 6.1
                index, at = _integer(block, at, 0x7F)
                name, value = self._entry(index)
            elif first & 0xE0 == 0x20:  # section 6.3
                self._most, at = _integer(block, at, 0x1F)
                if self._most > TABLE or headers:
                    raise Undecodable("the size of the table is too large, or comes too late")
                self._evict()
                changed = True
                continue
            else:  # section 6.2
                index, at = _integer(block, at, 0x3F if first & 0x40 else 0x0F)
                name, at = (self._entry(index)[0], at) if index else _string(block, at)
                value, at = _string(block, at)
                if first & 0x40:
                    self._table.appendleft((name, value))
                    self._size += len(name) + len(value) + _ENTRY
                    self._evict()
                    changed = True
            headers[name] = value
            size += len(name) + len(value) + _ENTRY
        if size > LONGEST:
            raise Undecodable(f"the headers have more than {LONGEST} bytes")
        return headers, changed

    def _entry(self, index: int) -> tuple[bytes, bytes]:
        if not index:
            raise Undecodable("no entry has the index 0")
        return (
            _STATIC[index - 1] if index <= len(_STATIC) else self._table[index - len(_STATIC) - 1]
        )

    def _evict(self) -> None:
        while self._size > self._most:
            name, value = self._table.pop()
            self._size -= len(name) + len(value) + _ENTRY


def _prefixed(value: int, mask: int, flags: int = 0) -> bytes:
    if value < mask:
        return bytes([flags | value])
    found, value = [flags | mask], value - mask
    while value > 0x7F:
        found.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*found, value])


def encode(*headers: tuple[bytes, bytes]) -> bytes:
    """Return a block that neither uses nor changes the dynamic table."""
    names, block = [name for name, _ in _STATIC], b""
    for name, value in headers:
        if (name, value) in _STATIC:
            block += _prefixed(_STATIC.index((name, value)) + 1, 0x7F, 0x80)
            continue
        if name in names:
            block += _prefixed(names.index(name) + 1, 0x0F)
        else:
            block += b"\0" + _prefixed(len(name), 0x7F) + name
        block += _prefixed(len(value), 0x7F) + value
    return block
