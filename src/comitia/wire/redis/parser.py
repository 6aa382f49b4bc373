"""RESP, the protocol of Redis: parses the commands in the bytes that clients send.

Nearly all commands arrive complete in one read, and hiredis parses those.  Everything else goes
through `IncrementalParser`: inline commands, incomplete commands and garbage.  It accepts exactly
what redis-server accepts, and reports errors in the same words.  It refuses a bulk string of 1 GiB
as soon as the header announces that length.  A command that Redis would accept, but that exceeds
this cluster's size limit, is read to its end and discarded; its client gets an error and can
continue.  For a command with very many arguments, `IncrementalParser` also calls hiredis, because
slow parsing would delay the other clients.

**Differs** from Redis in one thing: where a bulk string is required, hiredis also
accepts a simple one.
"""

from __future__ import annotations

import re
from itertools import chain, islice
from typing import ClassVar

import hiredis

from comitia.machines.redis.arguments import MAX_STRING

MAX_ARGUMENTS = (1 << 31) - 1
MAX_ANNOUNCED = 512 << 20
"""The longest argument that Redis accepts, in bytes."""
MAX_BULK = MAX_STRING
"""The longest argument of a command that this cluster executes, in bytes."""
MAX_REQUEST = MAX_BULK + (64 << 10)
"""The longest command, in bytes as sent."""
LARGE_PAYLOAD_COMMANDS = frozenset({b"RESTORE", b"restore"})
"""Commands whose arguments may be as long as in Redis: clients import large values with them, and
the front end splits these into shorter commands.
"""
HEADER = 5
"""The minimum overhead of an argument in RESP, in bytes."""
MAX_LINE = 64 << 10
"""The longest header or inline command, in bytes."""
MANY = 50
"""If more arguments than this are still to come, hiredis parses them in bulk."""
LOOKAHEAD = 256
"""Hiredis then gets so many bytes for each of them, and not all later commands of a pipeline."""

Command = list[bytes]


class ProtocolError(ValueError):
    """The bytes are not a valid request; the text is the error message that Redis would send."""


class OversizedCommand(list[bytes]):
    """A placeholder for a command that was too long and was discarded; `text` is its error."""

    text = f"ERR too long: a value has at most {MAX_BULK} bytes here, and a command {MAX_REQUEST}"


_lengths_anywhere = re.compile(rb"\*(\d{2,19})\r").findall
_lengths_at_line_starts = re.compile(rb"\n\*(\d{2,19})\r").findall
_string_headers = re.compile(rb"[$=!](\d{1,19})\r\n").finditer


def _announces_too_much(data: bytes) -> bool:
    """Return whether the headers in `data` may announce more elements than it has bytes.

    Hiredis must not see such data: it allocates all elements of an array at once, up to 2^32, and
    does so for every nested array.  Lengths of one digit cost too little to count.
    """
    # RESP3's aggregates count as arrays.  This is faster than a character class or `translate`.
    data = data.replace(b"~", b"*").replace(b">", b"*").replace(b"|", b"*").replace(b"%", b"*")
    lengths = _lengths_anywhere(data)
    if not lengths or sum(map(int, lengths)) <= len(data):
        return False
    if sum(map(int, _lengths_at_line_starts(b"\n" + data))) > len(data):
        return True
    # A value such as `ann|1700000000` is no header, since headers begin a line.  But hiredis skips
    # any two bytes after a string, so that holds only if all strings end properly.
    ends = (header.end() + int(header[1]) for header in _string_headers(data))
    return not all(b"\r\n".startswith(data[end : end + 2]) for end in ends)


class RequestParser:
    """Parses the byte stream of one connection into commands."""

    # All connections and threads share these.  A reader comes back only if its input ended with a
    # complete reply: any rest would become a command of the next client, with that one's rights.
    _empty_readers: ClassVar[list[hiredis.Reader]] = []

    def __init__(self) -> None:
        self.error: ProtocolError | None = None
        """Set if invalid bytes follow the returned commands; send it to the client and close."""
        self._incremental = IncrementalParser()

    @property
    def pending(self) -> bool:
        """Whether a command has been received only in part."""
        return self._incremental.pending

    def feed(self, data: bytes) -> list[Command]:
        """Return the commands that `data` completes, in order."""
        if self.error is not None:
            return []
        if not self._incremental.pending:
            commands = self._quick(data)
            if commands is not None:
                return commands
            # Usually only the last command is incomplete.
            end = data.rfind(b"\r\n*") + 2
            if end > 2:
                commands = self._quick(data[:end])
                if commands is not None:
                    return commands + self._slow(data[end:])
        return self._slow(data)

    def _quick(self, data: bytes) -> list[Command] | None:
        """Parse `data` with hiredis, as a fast path, and return its commands.

        Returns None if the incremental parser is needed, for example for an incomplete command.
        """
        if _announces_too_much(data):
            return None
        try:
            reader = self._empty_readers.pop()
        except IndexError:
            reader = hiredis.Reader()
        try:
            reader.feed(data)
            first = reader.gets()
            if type(first) is list and first and not reader.has_data():
                b"".join(first)  # hiredis accepts any reply; a command is a non-empty list of bytes
                self._empty_readers.append(reader)
                return [first]
            # Append a sentinel: it is parsed on its own only if everything before it is complete.
            # A client can imitate it, so this reader is not used again.
            reader.feed(b"+\r\n")
            commands = [] if first is False else [first]
            commands.extend(iter(reader.gets, False))
            if commands and commands.pop() == b"" and not reader.has_data():
                b"".join(chain.from_iterable(commands))
                if all(commands) and set(map(type, commands)) <= _LISTS:
                    return commands
        except (hiredis.ProtocolError, TypeError):
            return None
        return None

    def _slow(self, data: bytes) -> list[Command]:
        commands: list[Command] = []
        position = 0
        try:
            while position < len(data):
                command, position = self._incremental.feed(data, position)
                if command:
                    commands.append(command)
        except ProtocolError as error:
            self.error = error.with_traceback(None)  # its frames refer to this parser
        return commands


_LISTS = {list}


class IncrementalParser:
    """Reads one command at a time, from bytes that arrive in pieces of any size."""

    def __init__(self) -> None:
        self._restart()

    def _restart(self) -> None:
        self.pending = False
        """Whether a command has been received only in part."""
        self._line = b""  # the start of an unfinished header or inline command
        self._args: Command = []
        self._expected = -1  # how many arguments; -1 until that is known
        self._pieces: list[bytes] = []  # the parts of the bulk string being read
        # missing bytes of that bulk, with its line end; -1 before its header is read
        self._missing = -1
        self._count = 0  # how many arguments are complete
        self._size = 0
        self._too_long = False

    def feed(self, data: bytes, position: int) -> tuple[Command | None, int]:
        """Parse the next command in `data` from `position`; return (command, new position).

        The command is None if more data is needed to complete it.  It is an empty list if the
        client sent an empty command.  Raises ProtocolError.
        """
        self.pending = together = True
        while position < len(data):
            if self._missing >= 0:
                position = self._bulk(data, position)
            elif together and self._expected - self._count > MANY and not self._line:
                start, position = position, self._read_many(data, position)
                together = position > start  # or the next one is long, incomplete or malformed
            else:
                line, position = self._read_line(data, position)
                if line is None:
                    break
                if self._expected >= 0:
                    self._bulk_header(line)
                elif line.startswith(b"*"):
                    self._expected = _length(line, MAX_ARGUMENTS, "multibulk")
                    self._too_long = self._expected * HEADER > MAX_REQUEST
                else:
                    self._restart()
                    return split_inline(line), position
            if self._expected == self._count or self._expected == 0:
                command = OversizedCommand([b""]) if self._too_long else self._args
                self._restart()
                return command, position
        return None, position

    def _read_line(self, data: bytes, position: int) -> tuple[bytes | None, int]:
        """Read one line of `data`; return it without its line ending, and the position after it.

        If the line is still incomplete, it is buffered, and None is returned in its place.
        """
        end = data.find(b"\n", position)
        self._line += data[position:] if end < 0 else data[position:end]
        kind = self._line[:1]
        if self._expected >= 0 and kind not in b"$":
            shown = kind.decode("latin-1")
            raise ProtocolError(f"Protocol error: expected '$', got '{shown}'")
        if len(self._line) > MAX_LINE:
            what = {b"*": "mbulk count string", b"$": "bulk count string"}
            name = what.get(kind, "inline request")
            raise ProtocolError(f"Protocol error: too big {name}")
        if end < 0:
            return None, len(data)
        line, self._line = self._line, b""
        return line.removesuffix(b"\r"), end + 1

    def _read_many(self, data: bytes, position: int) -> int:
        """Parse in bulk, with hiredis, the command's arguments that have fully arrived in `data`.

        Returns the position after them, or `position` unchanged if this fast path does not apply.
        """
        rest = data[position : position + LOOKAHEAD * (self._expected - self._count)]
        if not rest.startswith(b"$") or _announces_too_much(rest):
            return position
        reader = hiredis.Reader()
        reader.feed(rest)
        try:
            args = list(islice(iter(reader.gets, False), self._expected - self._count))
            lengths = list(map(len, args))
            pairs = tuple(chain.from_iterable(zip(lengths, args, strict=True)))
            read = b"$%d\r\n%b\r\n" * len(args) % pairs
        except (hiredis.ProtocolError, TypeError):
            return position
        if not args or not rest.startswith(read):  # something other than bulk strings
            return position
        self._count += len(args)
        self._grow(sum(lengths) + HEADER * len(args), max(lengths))
        if not self._too_long:
            self._args += args
        return position + len(read)

    def _grow(self, size: int, longest: int) -> None:
        """Add `size` to the byte count of the command being parsed, and check the size limits.

        `longest` is the length of the longest newly read argument.  If the command or that argument
        is too long, the command is marked as oversized and its arguments are dropped.
        """
        self._size += size
        if longest > MAX_BULK or self._size > MAX_REQUEST:
            if (
                self._args
                and self._args[0] in LARGE_PAYLOAD_COMMANDS
                and self._size <= MAX_ANNOUNCED
            ):
                return
            self._too_long = True
            self._args.clear()

    def _bulk_header(self, line: bytes) -> None:
        length = _length(line, MAX_ANNOUNCED, "bulk")
        if length < 0:
            raise ProtocolError("Protocol error: invalid bulk length")
        self._grow(length + HEADER, length)
        self._missing = length + 2

    def _bulk(self, data: bytes, position: int) -> int:
        piece = data[position : position + self._missing]
        self._missing -= len(piece)
        if not self._too_long:
            self._pieces.append(piece)
        if self._missing == 0:
            if not self._too_long:
                self._args.append(b"".join(self._pieces)[:-2])
            self._pieces, self._missing = [], -1
            self._count += 1
        return position + len(piece)


def _length(line: bytes, most: int, what: str) -> int:
    """Parse the length in a header `line` such as `$5` or `*3`; it may be negative.

    Raises ProtocolError if it is malformed or above `most`.
    """
    digits = line[1:]
    try:
        number = int(digits) if len(digits) <= 20 else most + 1
    except ValueError:
        number = most + 1
    if number > most or b"%d" % number != digits:
        raise ProtocolError(f"Protocol error: invalid {what} length")
    return number


_SPACE = b" \t\r\n\v\f\0"
_ESCAPES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}
_HEX = frozenset(b"0123456789abcdefABCDEF")


def split_inline(line: bytes) -> Command:
    """Return the words of an inline command; quotes group, backslashes escape as in redis-cli.

    Raises ProtocolError if a quote is not closed, or closed in the middle of a word.
    """
    words: Command = []
    position = 0
    while True:
        while position < len(line) and line[position] in _SPACE:
            position += 1
        if position >= len(line):
            return words
        word, position = _word(line, position)
        words.append(word)


def _word(line: bytes, position: int) -> tuple[bytes, int]:
    word = bytearray()
    while position < len(line) and line[position] not in _SPACE:
        quote = line[position : position + 1]
        if quote in (b'"', b"'"):
            piece, position = _quoted(line, position + 1, quote)
            word += piece
            if position < len(line) and line[position] not in _SPACE:
                raise ProtocolError("Protocol error: unbalanced quotes in request")
        else:
            word += quote
            position += 1
    return bytes(word), position


def _quoted(line: bytes, position: int, quote: bytes) -> tuple[bytes, int]:
    """Parse a quoted word of an inline command; return it and the position after the end quote."""
    piece = bytearray()
    while position < len(line):
        char = line[position : position + 1]
        if char == quote:
            return bytes(piece), position + 1
        if char == b"\\" and quote == b'"' and position + 1 < len(line):
            code = line[position + 2 : position + 4]
            if line[position + 1 : position + 2] == b"x" and len(code) == 2 and set(code) <= _HEX:
                piece.append(int(code, 16))
                position += 4
                continue
            char = line[position + 1 : position + 2]
            char = _ESCAPES.get(char, char)
            position += 1
        elif line[position : position + 2] == b"\\'" and quote == b"'":
            char = b"'"
            position += 1
        piece += char
        position += 1
    raise ProtocolError("Protocol error: unbalanced quotes in request")
