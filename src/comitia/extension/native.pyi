"""The part in C.  A function that returns None leaves its input to the code in Python."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Self, overload

SOURCES: str
"""The checksum of the sources from which it was built."""
PREFETCHES: bool
"""Whether it knows the layout of dictionaries in this version of Python."""

class Packed(Sequence[list[bytes]]):
    """One or more commands in the form of the log.  Each access to a command makes a new list."""

    @property
    def writes(self) -> bool:
        """Whether any of the commands may write."""

    @property
    def last(self) -> bytes:
        """The name of the last command."""

    def names(self) -> dict[bytes, int]:
        """Return the number of commands, by name."""

    def encoded(self) -> bytes:
        """Return the array of the commands in MessagePack."""

    def inner(self) -> Inner:
        """Return the commands without their first words."""

    def execute(
        self,
        start: int,
        stop: int,
        shards: list[Any],
        deadlines: dict[int, Any],
        frozen: dict[int, Any],
        ears: list[Any],
        time_ms: int,
        otherwise: Callable[[Sequence[Sequence[bytes]]], Sequence[Any]],
        /,
    ) -> list[Any]:
        """Execute a range of the commands on the parts of a `Keyspace`; return their replies.

        `otherwise` executes those that are not simple, each at its turn.
        """

    def __iadd__(self, more: Iterable[Sequence[bytes]], /) -> Self | list[Sequence[bytes]]:
        """Add packed commands in place; with any others, return a list of all."""

    def __len__(self) -> int: ...
    @overload
    def __getitem__(self, place: int, /) -> list[bytes]: ...
    @overload
    def __getitem__(self, place: slice, /) -> list[list[bytes]]: ...

class Inner(Sequence[list[bytes]]):
    """Packed commands as a further machine gets them.  It has no slices."""

    def names(self) -> dict[bytes, int]:
        """Return the number of commands, by name."""

    def __len__(self) -> int: ...
    def __getitem__(self, place: int, /) -> list[bytes]: ...  # type: ignore[override]

def pack(machine: bytes, commands: Sequence[Sequence[bytes]], /) -> Packed | None:
    """Return `commands`, each behind the name of a known `machine`, if all are short."""

def parse(data: bytes, plain: Mapping[bytes, tuple[bool, int, int]], /) -> Packed | None:
    """Return the commands in `data`, if all are whole, known here, and allowed by `plain`."""

def unpack(value: bytes, /) -> tuple[int, int, int, int, int, Packed] | None:
    """Return the fields of the batch in `value`, if all its commands are known here."""

def join(replies: Sequence[Any], version: int, /) -> bytes | None:
    """Return `replies` in RESP, if all are OK, strings, None, integers or lists of these.

    It declines several replies of more than 1 MiB together.
    """

def misses(replies: Sequence[Any], /) -> int | None:
    """Return how many of `replies` are None, if all others are OK, strings or integers."""

def zookeeper_writes(
    commands: Sequence[Sequence[bytes]],
    replies: list[Any],
    sessions: dict[bytes, Any],
    tree: Any,
    prompts: bool,
    /,
) -> bool | None:
    """Execute the first `commands` without a reply, as long as each is a simple setData.

    It adds their `replies`.  With `prompts`, it also stops behind a prompt write, and returns True.
    """

def zookeeper_data(
    directories: dict[bytes, Any], request: bytes, time_bits: int, /
) -> bytes | None:
    """Return the reply to a getData, if it sets no watch and its node has only data and Stat."""

def etcd_commands(
    commands: Sequence[Sequence[bytes]], replies: list[Any], machine: Any, writing: bool, /
) -> None:
    """Execute the first `commands` without a reply, as long as each simply puts or updates a key
    or, unless `writing`, gets one.  It adds their `replies`.
    """

def whole_stream(data: bytes, /) -> tuple[int, bytes, bytes] | None:
    """Return the stream, header block and body, if `data` are the two frames of one request."""

def key_request(body: bytes, may_have_value: bool, /) -> bytes | None:
    """Return a request of gRPC as a command carries it, if it has only a key, or also a value."""

def response(
    stream: int, who: bytes, reply: object, headers: bytes, trailers: bytes, /
) -> bytes | None:
    """Return the frames of the response for a short reply of etcd's machine.

    `who` has the fields of its header besides the revision.
    """

def following(before: bytes, mod: int, lease: int, value: bytes, /) -> bytes | None:
    """Return the next record of a key of etcd."""
