"""Calls of every Redis command, and users with every kind of rule, for the tests of rights."""

from itertools import product

from comitia.frontends.redis.commands.table import TABLE
from comitia.machines.redis.acl import CATEGORIES

ARGUMENTS = {
    "EVAL EVALSHA EVAL_RO EVALSHA_RO FCALL FCALL_RO BLMPOP BZMPOP": ["x 2 K L x"],
    "LMPOP ZMPOP SINTERCARD ZUNION ZINTER ZDIFF ZINTERCARD": ["2 K L x"],
    "ZUNIONSTORE ZINTERSTORE ZDIFFSTORE": ["K 2 L L"],
    "MGET DEL UNLINK EXISTS TOUCH WATCH PFCOUNT PFMERGE SUNION SINTER SDIFF": ["K L"],
    "BLPOP BRPOP BZPOPMIN BZPOPMAX": ["K L x"],
    "MSET MSETNX": ["K x L x"],
    "MSETEX": ["2 K x L x"],
    "BITOP": ["AND K L L"],
    "XREAD": ["COUNT 1 STREAMS K L 0 0"],
    "XREADGROUP": ["GROUP streams streams STREAMS K L 0 0"],
    "SET": ["K get", "K x get"],
    "DELEX": ["K", "K IFEQ x"],
    "BITFIELD": ["K GET u8 0 OVERFLOW SAT", "K GET u8 0 set u8 0 1", "K INCRBY u8 0 1"],
    "SORT": ["K", "K STORE L", "K STORE L BY store asc", "K BY L*"],
    "SORT_RO": ["K", "K GET L*"],
    "GEORADIUS": ["K 0 0 1 m", "K 0 0 1 m STORE L", "K 0 0 1 m STOREDIST store asc"],
    "GEORADIUSBYMEMBER": ["K store 1 m", "K x 1 m COUNT 1 STOREDIST L"],
    "SELECT": ["0", "1"],
    "CLUSTER": ["INFO"],
    "PSUBSCRIBE": ["K", "a*"],
}
"""For the commands whose arity does not say enough.  K and L stand for keys or channels."""
PATTERNS = [
    "", "~*", "&*", "~a* &a*", "~[b]:? &?:1", "%R~*", "%W~*", "%R~a*", "%W~a*", "%RW~a*",
    "%R~a* %W~a*", "%R~* %W~*", "%R~a* %W~a:*", "%R~a* %W~b*", "~a* %R~b*", "~a* %W~b*",
    "~a* (+@all ~b* &b*)", "%R~a* (+@write %W~a*)",
]  # fmt: skip
USERS = [
    *(f"+@all {each}" for each in PATTERNS),
    *(
        f"~* &* {sign}@{name}"
        for name in CATEGORIES
        if name != "coordination"
        for sign in ("+", "+@all -")
    ),
    "~* +select|0 +get|A:1 +config|get +cluster|info",
    "~* +select|0 +get|a:1 -@connection",
    "~* +@all -select +select|1 -client +client|id -xgroup|create -cluster|info -debug",
]


def calls(table=TABLE):
    """Yield (command, words): each command of `table`, with keys of two teams in each position."""
    special = {name: forms for names, forms in ARGUMENTS.items() for name in names.split()}
    for command in table.everything():
        name = command.name.split("|")
        missing = abs(command.arity) - len(name)
        if command.subcommands and missing:
            continue
        usual = " ".join(
            ["K", *("L" if command.keys[1] not in (0, 1) else "K") * missing][:missing]
        )
        found = [
            (*name, *({"K": k, "L": other, "L*": f"{other}*"}.get(x, x) for x in form.split()))
            for form in special.get(command.name, [usual])
            for k, other in product(("a:1", "b:1"), repeat=2)
        ]
        for words in dict.fromkeys(found):
            yield command, [word.encode() for word in words]
