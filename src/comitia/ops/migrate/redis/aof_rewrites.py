"""Translates commands in the append-only files of Redis 8 and Valkey 9 into those of Redis 7.

Each function takes the database as it is before the command, without changing it, and returns
commands with the same effect.  It raises UnsupportedValue if the key would get a value that Comitia
cannot represent, CommandError if the key has the wrong type, and ValueError or LookupError for
unknown syntax.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from comitia.machines.redis.arguments import is_integer
from comitia.machines.redis.keyspace import Keyspace
from comitia.machines.redis.rdb.values import EXPIRING_FIELDS, UnsupportedValue
from comitia.machines.redis.types.hashes import Hash
from comitia.machines.redis.types.stream_index import id_of
from comitia.machines.redis.types.streams import Stream

Args = Sequence[bytes]
Rewrite = Callable[[Keyspace, Args], Sequence[Args]]

_DEADLINES: Final = frozenset((b"EX", b"PX", b"EXAT", b"PXAT"))
_POLICIES: Final = frozenset((b"KEEPREF", b"DELREF", b"ACKED"))
"""The options that say what deleting a stream entry does to the groups that refer to it."""


def _without_effect(db: Keyspace, args: Args) -> Sequence[Args]:
    return ()


def _foreign(what: str) -> Rewrite:
    """Return a handler for a Redis command that creates values which Comitia cannot represent.

    The handler always raises UnsupportedValue, with the message `what`.
    """

    def rewrite(db: Keyspace, args: Args) -> Sequence[Args]:
        raise UnsupportedValue(what)

    return rewrite


def _counted(args: Args, at: int, word: bytes, each: int = 1) -> tuple[Args, set[bytes]]:
    """Parse a counted list, such as `FIELDS 2 a b`, in the command arguments `args[at:]`.

    `word` is the keyword before the count, and `each` the number of arguments per item.  Return the
    list's arguments, and the set of all other arguments in upper case.
    """
    begin = next((n for n in range(at, len(args)) if args[n].upper() == word), len(args))
    end = begin + 2 + each * int(args[begin + 1])
    if not begin + 2 < end <= len(args):
        raise ValueError("a wrong count")
    return args[begin + 2 : end], {option.upper() for option in (*args[at:begin], *args[end:])}


# -- strings and keys --


def _set(db: Keyspace, args: Args) -> Sequence[Args]:
    """Translate a conditional SET (IFEQ, IFNE, IFDEQ or IFDNE) into a plain SET, or into no command
    if the condition is false in `db`.
    """
    for at in range(3, len(args) - 1):
        condition = args[at].upper()
        if condition in (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"):
            by_value = condition in (b"IFEQ", b"IFNE")  # a digest check is logged only if met
            if by_value and (db.get(args[1]) == args[at + 1]) != (condition == b"IFEQ"):
                return ()
            return [[*args[:at], *args[at + 2 :]]]
    return [args]


def _msetex(db: Keyspace, args: Args) -> Sequence[Args]:
    end = 2 + 2 * int(args[1])
    options = [option.upper() for option in args[end:]]
    pairs = [*zip(args[2:end:2], args[3:end:2], strict=True)]
    there = [db.value(key) is not None for key, _ in pairs]
    if (b"NX" in options and any(there)) or (b"XX" in options and not all(there)):
        return ()
    lifetime = [option for option in options if option not in (b"NX", b"XX")]
    return [[b"SET", key, value, *lifetime] for key, value in pairs]


def _expire(db: Keyspace, args: Args) -> Sequence[Args]:
    """Translate an expiry command, such as EXPIRE, into DEL if its time to live is zero or
    negative.

    Only handwritten append-only files contain such commands.
    """
    over = len(args) == 3 and is_integer(args[2]) and int(args[2]) <= 0
    return [[b"DEL", args[1]] if over else args]


# -- hashes --


def _hsetex(db: Keyspace, args: Args) -> Sequence[Args]:
    pairs, options = _counted(args, 2, b"FIELDS", 2)
    if options & _DEADLINES:
        raise UnsupportedValue(EXPIRING_FIELDS)
    if not options <= {b"KEEPTTL", b"FNX", b"FXX", b"NX", b"XX"}:
        raise ValueError("an unknown option")
    fields = db.look(args[1], Hash)
    there = [fields is not None and fields.get(name) is not None for name in pairs[::2]]
    unmet = {b"FNX": any(there), b"FXX": not all(there), b"NX": bool(fields), b"XX": not fields}
    return () if any(map(unmet.get, options)) else [[b"HSET", args[1], *pairs]]


def _hgetdel(db: Keyspace, args: Args) -> Sequence[Args]:
    return [[b"HDEL", args[1], *_counted(args, 2, b"FIELDS")[0]]]


# -- streams --


def _trimming(db: Keyspace, args: Args) -> Sequence[Args]:
    """Rewrite XADD or XTRIM without the options that Redis 7 lacks: IDMP, IDMPAUTO, and the
    policies for consumer groups such as KEEPREF.
    """
    kept, at, idempotent = [*args[:2]], 2, False
    while at < len(args):
        option = args[at].upper()
        if option in (b"MAXLEN", b"MINID", b"LIMIT", b"NOMKSTREAM"):
            size = 1 if option == b"NOMKSTREAM" else 2 + (args[at + 1] in (b"~", b"="))
            kept += args[at : at + size]
        elif option in (b"IDMP", b"IDMPAUTO"):
            size, idempotent = 3 if option == b"IDMP" else 2, True
        elif option in _POLICIES:
            stream, size = db.look(args[1], Stream), 1
            if option != b"KEEPREF" and stream is not None and stream.groups:
                raise UnsupportedValue(f"a stream that is trimmed with {option.decode()}")
        else:
            break
        at += size
    if idempotent and args[at] == b"*":  # the server logs the ID of each entry that it has added
        if db.look(args[1], Stream) is None:
            raise UnsupportedValue("a stream that detects repeated entries")
        return ()
    return [[*kept, *args[at:]]]


def _removal(db: Keyspace, args: Args) -> Sequence[Args]:
    """Rewrite XDELEX and XACKDEL to XDEL and XACK."""
    key, acknowledges = args[1], args[0].upper() == b"XACKDEL"
    ids, policy = _counted(args, 2 + acknowledges, b"IDS")
    if not policy <= _POLICIES:
        raise ValueError("an unknown option")
    if (stream := db.look(key, Stream)) is None:
        return ()
    commands: list[Args] = []
    own = stream.groups[args[2]] if acknowledges else None
    for text in ids:
        id = id_of(text)
        if own is not None:
            if id not in own.pending:
                continue
            commands.append([b"XACK", key, args[2], text])
        if b"ACKED" in policy and any(
            id > group.last or (group is not own and id in group.pending)
            for group in stream.groups.values()
        ):
            continue
        if b"DELREF" in policy:
            commands += [[b"XACK", key, name, text] for name in stream.groups]
        commands.append([b"XDEL", key, text])
    return commands


def _each(names: bytes, rewrite: Rewrite) -> dict[bytes, Rewrite]:
    return dict.fromkeys(names.split(), rewrite)


REWRITES: Final[dict[bytes, Rewrite]] = {
    b"SET": _set,
    b"MSETEX": _msetex,
    b"RESTORE-ASKING": lambda db, args: [[b"RESTORE", *args[1:]]],
    b"HSETEX": _hsetex,
    b"HGETDEL": _hgetdel,
    b"XNACK": _foreign("a stream whose entries were released with XNACK"),
    **_each(b"EXPIRE PEXPIRE", _expire),
    **_each(b"XADD XTRIM", _trimming),
    **_each(b"XDELEX XACKDEL", _removal),
    **_each(b"HPERSIST XCFGSET XIDMPRECORD", _without_effect),
    **_each(b"HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT", _foreign(EXPIRING_FIELDS)),
}
"""The rewrite for each command name."""
