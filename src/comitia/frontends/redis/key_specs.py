"""Key specifications, as in COMMAND INFO: where a command's keys are, and how it uses them.

`SPECIFICATIONS` lists them in a compact notation: the flags, and then the position of the first
key.  `WORD@4` means that the keys follow the keyword WORD, which is searched for from argument 4
on.  For several keys, a `:` introduces the last key, the step and the limit.  `#` marks an argument
that gives the number of keys, and may be followed by their step.  `?` marks an unknown position.  A
`+` separates several specifications of one command.
"""

from __future__ import annotations

from functools import cache
from typing import Final

from comitia.machines.reply import Reply

SPECIFICATIONS: Final = """
    RO access 1 = GETBIT BITCOUNT BITPOS BITFIELD_RO DUMP TTL PTTL EXPIRETIME PEXPIRETIME GEOPOS
        GEOHASH GEODIST GEORADIUS_RO GEORADIUSBYMEMBER_RO GEOSEARCH HGET HMGET HGETALL HKEYS
        HVALS HRANDFIELD HSCAN LINDEX LRANGE LPOS SMISMEMBER SMEMBERS SRANDMEMBER SSCAN ZRANGE
        ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX ZREVRANGEBYLEX ZCOUNT ZLEXCOUNT
        ZSCORE ZMSCORE ZRANK ZREVRANK ZRANDMEMBER ZSCAN XPENDING XRANGE XREVRANGE GET GETRANGE
        SUBSTR DIGEST HTTL HPTTL HEXPIRETIME HPEXPIRETIME
    RW update 1 = EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST GEOADD HSET HMSET LSET ZADD XACK
        XCLAIM XADD XSETID SETRANGE HSETEX HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HPERSIST
    RW access update 1 = SETBIT INCR DECR INCRBY DECRBY INCRBYFLOAT MOVE HINCRBY HINCRBYFLOAT
        ZINCRBY GETSET GETEX HGETEX
    RW delete 1 = HDEL LTRIM LREM SREM ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZREM
        XAUTOCLAIM XTRIM XDEL XDELEX
    RO 1 = HEXISTS HLEN HSTRLEN TYPE LLEN SCARD SISMEMBER ZCARD XLEN STRLEN
    RW insert 1 = HSETNX PFADD LPUSH RPUSH LPUSHX RPUSHX LINSERT SADD APPEND
    RW access delete 1 = LPOP RPOP SPOP ZPOPMIN ZPOPMAX GETDEL HGETDEL
    RW access delete 1 + RW insert 2 = BLMOVE BRPOPLPUSH LMOVE RPOPLPUSH SMOVE
    RO 2 = OBJECT|ENCODING OBJECT|REFCOUNT OBJECT|IDLETIME OBJECT|FREQ MEMORY|USAGE
    RO access 1# = SINTERCARD ZUNION ZINTER ZDIFF ZINTERCARD
    RW access delete 1:-2,1,0 = BLPOP BRPOP BZPOPMIN BZPOPMAX
    RO access 1:-1,1,0 = SUNION SINTER SDIFF MGET
    OW update 1 = RESTORE SETEX PSETEX
    RW access update 2# = FCALL EVAL EVALSHA
    RO access 2# = FCALL_RO EVAL_RO EVALSHA_RO
    RO 1:-1,1,0 = EXISTS TOUCH WATCH
    OW update 1 + RO access 2# = ZUNIONSTORE ZINTERSTORE ZDIFFSTORE
    RO access 2 = XINFO|STREAM XINFO|GROUPS XINFO|CONSUMERS
    RW access update variable_flags 1 = BITFIELD SET
    RW access delete 2# = BLMPOP BZMPOP
    OW update 1 + RO access 2 = GEOSEARCHSTORE ZRANGESTORE
    RM delete 1:-1,1,0 = DEL UNLINK
    RW access delete 1# = LMPOP ZMPOP
    OW update 1 + RO access 2:-1,1,0 = SUNIONSTORE SDIFFSTORE
    RW insert 2 = XGROUP|CREATE XGROUP|CREATECONSUMER
    RW delete 2 = XGROUP|DESTROY XGROUP|DELCONSUMER
    not_key 1:-1,1,0 = SSUBSCRIBE SUNSUBSCRIBE
    OW update 2 + RO access 3:-1,1,0 = BITOP
    RO access 1 + OW update STORE@6 + OW update STOREDIST@6 = GEORADIUS
    RO access 1 + OW update STORE@5 + OW update STOREDIST@5 = GEORADIUSBYMEMBER
    RW access 1:-1,1,0 = PFCOUNT
    RW access insert 1 + RO access 2:-1,1,0 = PFMERGE
    RW access 2 = PFDEBUG
    RW access delete 1 + OW update 2 = RENAME
    RW access delete 1 + OW insert 2 = RENAMENX
    RO access 1 + OW update 2 = COPY
    not_key 1 = SPUBLISH
    RW update 1 + RO access 2:-1,1,0 = SINTERSTORE
    RO access 1 + RO access ? + OW update ? = SORT
    RO access 1 + RO access ? = SORT_RO
    RW update 2 = XGROUP|SETID
    RO access STREAMS@1:-1,1,2 = XREAD
    RO access STREAMS@4:-1,1,2 = XREADGROUP
    OW insert 1 = SETNX
    OW update 1:-1,2,0 = MSET
    OW insert 1:-1,2,0 = MSETNX
    RO access 1:1,1,0 = LCS
    RW delete variable_flags 1 = DELEX
    RM delete 1 = DELIFEQ
    OW update 1#2 = MSETEX
    RW update delete 1 = XACKDEL
"""


@cache
def _all() -> dict[str, str]:
    """Parse `SPECIFICATIONS` into a table by command name."""
    lines = " ".join(
        line if line.startswith("        ") else f"\n{line}" for line in SPECIFICATIONS.splitlines()
    ).splitlines()
    pairs = (line.partition(" = ")[::2] for line in lines if line.strip())
    return {name: spec.strip() for spec, names in pairs for name in names.split()}


def specifications(name: str) -> list[Reply]:
    """Return the key specifications of the Redis command `name`, as COMMAND INFO shows them."""
    spec = _all().get(name)
    return [] if spec is None else [_specification(each) for each in spec.split(" + ")]


def _specification(spec: str) -> Reply:
    *flags, place = spec.split()
    at, several, rest = place.partition(":")
    at, counted, keystep = at.partition("#")
    word, asked, start = at.partition("@")
    if at == "?":
        begin, find = _part("unknown"), _part("unknown")
    elif asked:
        begin = _part("keyword", keyword=word.encode(), startfrom=int(start))
    else:
        begin = _part("index", index=int(at))
    if counted:
        find = _part("keynum", keynumidx=0, firstkey=1, keystep=int(keystep or 1))
    elif at != "?":
        last, step, limit = map(int, rest.split(",")) if several else (0, 1, 0)
        find = _part("range", lastkey=last, keystep=step, limit=limit)
    return {b"flags": list(flags), b"begin_search": begin, b"find_keys": find}


def _part(kind: str, **facts: Reply) -> Reply:
    return {b"type": kind.encode(), b"spec": {name.encode(): fact for name, fact in facts.items()}}
