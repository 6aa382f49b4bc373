"""The files of a Redis or Valkey server: a saved file (RDB), or an append-only one (AOF).

An append-only file is a list of commands, so the data are known only at its end.  Its commands are
executed here, in memory, and the result is moved into the cluster: so the move can be repeated.
"""

from __future__ import annotations

import mmap
import re
import shlex
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from comitia.machines.redis.commands import DATA, run
from comitia.machines.redis.databases import COUNT, Databases
from comitia.machines.redis.dumps import Foreign
from comitia.machines.redis.files import Damaged, Entry, Library, Saved, Script, is_saved
from comitia.machines.redis.keyspace import SHARDS
from comitia.machines.redis.payloads import Content
from comitia.machines.reply import Failure
from comitia.wire.requests import ProtocolError, split_inline

Item = Entry | Library | Script

_goes_on = re.compile(rb"\xfa\x0caof-preamble\xc0\x01|\xfa\x08aof-base\xc0\x01").search
_FACTS: Final = 1 << 10
"""Within this many bytes, a saved file says whether commands follow it."""
_CLOCKED: Final = frozenset(
    b"EXPIRE PEXPIRE SETEX PSETEX GETEX XCLAIM XAUTOCLAIM XREADGROUP XGROUP "
    b"EVAL EVALSHA FCALL".split()
)
"""Commands that look at the clock.  For all others no key is past its deadline: the server executed
them in time.
"""


class Unreadable(Exception):
    """These are not files of Redis; the text gives the reason, and advice."""


class Source:
    """The data to be moved into a cluster."""

    def __init__(self, path: Path) -> None:
        """Raises Unreadable, OSError."""
        self.files = _files(path)
        self.size = sum(file.stat().st_size for file in self.files)
        """The size of all files, in bytes."""
        self.read = 0
        """The number of bytes read so far."""
        self.damage = ""
        """The place where the files became unreadable, and the reason."""
        self.failed: Counter[str] = Counter()
        """Commands of an append-only file without effect here: how often each, and the reason."""
        self._before = 0  # bytes of the files before this one
        self._open = ExitStack()

    def close(self) -> None:
        """Close the files."""
        self._open.close()

    def _mapped(self, file: Path) -> Content:
        if not file.stat().st_size:
            return b""
        with file.open("rb") as opened:
            return self._open.enter_context(mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ))

    def items(self) -> Iterator[Item | None]:
        """Yield all items, and None now and then while none is ready.  Raises OSError."""
        first = self._mapped(self.files[0])
        if len(self.files) == 1 and is_saved(first) and not _goes_on(first[:_FACTS]):
            saved = Saved(first)
            try:
                for item in saved:
                    self.read = saved.at
                    yield item
            except Damaged as damaged:
                self._damaged(self.files[0], damaged)
            return
        replay = Replay(self.failed)
        for file in self.files:
            try:
                for at in replay.read(self._mapped(file)):
                    self.read = self._before + at
                    yield None
            except Damaged as damaged:
                self._damaged(file, damaged)
                break
            self._before += file.stat().st_size
        yield from replay.items()

    def _damaged(self, file: Path, damaged: Damaged) -> None:
        if not damaged.at:
            raise Unreadable(f"{file} is not a file of Redis: {damaged}")
        self.damage = f"{file} is damaged or cut off at byte {damaged.at:,}: {damaged}"


def _files(path: Path) -> list[Path]:
    """Return the files that belong to `path`, in their order."""
    if path.is_dir():
        manifests = [*path.glob("*.manifest")]
        if len(manifests) != 1:
            raise Unreadable(
                f"{path} has {'several' if manifests else 'no'} *.manifest: name a file, or the "
                "folder in which Redis keeps its append-only files (appendonlydir)"
            )
        return _listed(manifests[0])
    if path.name.endswith(".manifest"):
        return _listed(path)
    for manifest in path.absolute().parent.glob("*.manifest"):
        if path.name in {file.name for file in _listed(manifest)}:
            return _listed(manifest)  # a single one of its files does not hold all data
    return [path]


def _listed(manifest: Path) -> list[Path]:
    """Return the files listed in a manifest, without replaced ones."""
    found = []
    for line in manifest.read_text("utf-8", "surrogateescape").splitlines():
        words = shlex.split(line, comments=True)
        facts = dict(zip(words[::2], words[1::2], strict=False))
        if "file" in facts and facts.get("type") in ("b", "i"):
            found.append(manifest.parent / facts["file"])
    if not found:
        raise Unreadable(f"{manifest} lists no files")
    return found


class Replay:
    """Executes append-only files."""

    def __init__(self, failed: Counter[str]) -> None:
        from comitia.machines.redis.command import LEVEL

        self._databases = Databases(LEVEL)
        self._db = self._databases[0]
        self._outside = -1  # the number of an invalid database
        self._failed = failed
        self._scripts: list[Script] = []
        self._queued: list[Sequence[bytes]] | None = None  # since MULTI
        self._now_ms = time.time_ns() // 1_000_000

    def read(self, content: Content) -> Iterator[int]:
        """Execute one file; yield the progress now and then.  Raises Damaged."""
        at = 0
        commands = None
        if is_saved(content):
            saved = Saved(content)
            for number, item in enumerate(saved):
                self._keep(item)
                if number % 1000 == 0:
                    yield saved.at
            at = saved.at
        elif _is_typed(content):
            commands = _typed(content)
        elif content[:1] not in (b"*", b"#", b""):
            raise Damaged(0, "it begins neither as a saved file nor as an append-only one")
        self._queued = None
        done = at
        for number, (command, end) in enumerate(commands or _commands(content, at)):
            self._take(command)
            if self._queued is None:
                done = end
            if number % 1000 == 0:
                yield end
        if self._queued is not None:
            raise Damaged(done, "a transaction has no end; it is left out, as Redis does")

    def _keep(self, item: Item) -> None:
        if isinstance(item, Script):
            self._scripts.append(item)
        elif isinstance(item, Library):
            self._execute([b"FUNCTION", b"LOAD", b"REPLACE", item.text])
        elif isinstance(item.value, Foreign):
            self._failed[f"key {shown(item.key)}: {item.value}"] += 1
        elif item.database >= COUNT:
            self._failed[f"database {item.database}: there are {COUNT}"] += 1
        else:
            db = self._databases[item.database]
            db.put(item.key, item.value)
            if item.deadline_ms is not None:
                db.expire(item.key, item.deadline_ms)

    def _take(self, args: Sequence[bytes]) -> None:
        name = args[0].upper()
        if name == b"MULTI":
            self._queued = []
        elif name == b"EXEC":
            queued, self._queued = self._queued or [], None
            for command in queued:
                self._execute(command)
        elif self._queued is not None:
            self._queued.append(args)
        else:
            self._execute(args)

    def _execute(self, args: Sequence[bytes]) -> None:
        name = args[0].upper()
        if name == b"SELECT":
            number = int(args[1])
            self._outside = number if number >= COUNT else -1
            self._db = self._databases[min(number, COUNT - 1)]
            return
        if self._outside >= 0:
            self._failed[f"database {self._outside}: there are {COUNT}"] += 1
            return
        if name == b"SCRIPT" and args[1].upper() == b"LOAD":
            self._scripts.append(Script(args[2]))
            return
        db = self._db
        if name in _CLOCKED:
            db.time_ms = db.now_ms = self._now_ms
        reply = run(db, args)
        db.time_ms = db.now_ms = 0
        if isinstance(reply, Failure):
            self._failed[f"{name.decode('latin-1')}: {reply.text}"] += 1

    def items(self) -> Iterator[Item]:
        """Yield the resulting items."""
        yield from self._scripts
        yield from map(Library, self._databases.texts.libraries.texts.values())
        for db in self._databases:
            for index in range(SHARDS):
                for key in db.visible(index):
                    value = db.value(key)
                    assert value is not None
                    yield Entry(db.number, key, value, db.deadline(key))


def _commands(content: Content, at: int) -> Iterator[tuple[list[bytes], int]]:
    """Yield the commands from `at` on, each with its end.  Raises Damaged."""
    size = len(content)
    begin = at
    while begin < size:
        try:
            count, at = _number(content, begin, b"*")
            args = []
            for _ in range(count):
                length, at = _number(content, at, b"$")
                args.append(content[at : at + length])
                at += length + 2
            if at > size or not args:
                raise ValueError("the last command is not whole")
        except ValueError as error:
            if content[begin : begin + 1] == b"#" and (end := _line_end(content, begin)) > 0:
                begin = end  # a timestamp
                continue
            raise Damaged(begin, str(error)) from error
        yield args, at
        begin = at


def _is_typed(content: Content) -> bool:
    """Return whether `content` begins with a command as people type it, for `redis-cli --pipe`."""
    word = content[:64].split()[:1]
    return bool(word) and (word[0].upper() == b"SELECT" or DATA.get(word[0]) is not None)


def _typed(content: Content) -> Iterator[tuple[list[bytes], int]]:
    """Yield commands that stand on one line each, with their ends.  Raises Damaged."""
    begin, size = 0, len(content)
    while begin < size:
        end = begin
        while end < size and b"\n" not in (piece := content[end : end + _FACTS]):
            end += len(piece)
        end = end + piece.find(b"\n") + 1 if end < size else size
        try:
            words = split_inline(content[begin:end].rstrip(b"\r\n"))
        except ProtocolError as error:
            raise Damaged(begin, str(error)) from error
        if words:
            yield words, end
        begin = end


def _line_end(content: Content, at: int) -> int:
    """Return the end of the line at `at`, or 0 if it is incomplete."""
    return (content[at : at + _FACTS].find(b"\n") + 1 or -at) + at


def _number(content: Content, at: int, kind: bytes) -> tuple[int, int]:
    """Return the number in the line at `at`, and the start of the next line."""
    line = content[at : at + 24]
    end = line.find(b"\r\n")
    if end < 0 or line[:1] != kind or not line[1:end].isdigit():
        raise ValueError("the last command is not whole" if len(line) < 24 else "no command")
    return int(line[1:end]), at + end + 2


def shown(key: bytes) -> str:
    """Return `key` in readable form."""
    return repr(key[:100])[1:] + "..." * (len(key) > 100)
