"""Earlier releases and this version execute the same log identically until all are upgraded."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from later_payloads import PAYLOADS
from releases import NEWEST, RELEASES, ROOT, releases_since, source_of

SCRIPTS = """
return cjson.encode({a = {1, 2, {b = 'x/y'}}, c = 1.5})
return cmsgpack.pack({1, 2, -70000, 'x', {a = 1}})
return cmsgpack.pack({[{}] = 1})
return cmsgpack.unpack_limit('a')
return cjson.encode_sparse_array(true, {})
return {map = {[{}] = 1}}
local n = 0 while true do cjson.decode('[1, {"a": "b"}]') n = n + 1 redis.call('set', 'n', n) end
while true do cmsgpack.unpack(cmsgpack.pack({1, 'abc', 0.1})) redis.call('incr', 'm') end
return redis.acl_check_cmd('hset', 'z', 'f', 1)
local n = 0 while true do cjson.encode({1, 2, 3, 'a'}) n = n + 1 redis.call('set', 'n', n) end
local t = {1, 2, 3, 4, 5, 6, 7, 8} while true do cmsgpack.pack(t) redis.call('incr', 'm') end
return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM, pcall(redis.acl_check_cmd, 'delex', 'a')}
return {redis.pcall('blpop', 'l', 1), redis.pcall('xread', 'block', 1, 'streams', 's', 0)}
"""

EXECUTE = """
import sys
sys.path[:0] = sys.argv[1:3]
from comitia.machines.redis import Redis
from comitia.machines.redis.scripts import engine
from comitia.machines.reply import pack_replies
from random_commands import CALLS, LATER_CALLS, calls

engine.STEPS = 5_000_000
for kind in sorted(CALLS):
    machine = Redis(int(sys.argv[3]))
    for seed in range(3):
        told = [machine.apply(calls(kind, 300, seed), 1_000_000 + seed * 1000)]
        for key in machine.apply([[b"KEYS", b"*"]])[0]:
            (dump,) = machine.apply([[b"DUMP", key]])
            again = [b"RESTORE", b"copy", b"0"]
            told.append([dump, *machine.apply([[*again, dump, b"REPLACE"], [*again, dump + b"x"]])])
        print(kind, seed, hash(b"".join(map(pack_replies, told))), machine.digest().hex())
for kind in sorted(LATER_CALLS):
    machine = Redis(int(sys.argv[3]))
    for args in calls(kind, 300, 1):
        script = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *args]
        transaction = [b"EXEC", b"1", b"%d" % len(args), *args]
        print(args, hash(pack_replies(machine.apply([args, script, transaction], 1_000_000))))
    print(kind, machine.digest().hex())
for payload in sys.argv[5:]:
    print(machine.apply([[b"RESTORE", b"later", b"0", bytes.fromhex(payload), b"REPLACE"]]))
    print(machine.digest().hex())
machine.apply([[b"USER", b"bob", b"on", b"+@scripting", b"~a*"]])
for script in filter(None, sys.argv[4].splitlines()):
    run = [b"AS", b"bob"] if "acl" in script else []
    print(script, machine.apply([[*run, b"EVAL", script.encode(), b"0"], [b"GET", b"m"]]))
print(machine.digest().hex())
"""


@pytest.mark.variants_in_ci(NEWEST)
@pytest.mark.slow
@pytest.mark.parametrize("release", releases_since("922c7a3"))
def test_members_of_two_versions_agree_on_every_reply_and_state(
    release: str, tmp_path: Path
) -> None:
    said = [
        subprocess.run(
            [
                sys.executable,
                "-c",
                EXECUTE,
                source,
                ROOT / "src/comitia/torture/redis",
                str(RELEASES[release].feature_level),
                SCRIPTS,
                *(payload.hex() for payload in PAYLOADS.values()),
            ],
            capture_output=True,
            text=True,
            check=True,
            env={"PYTHONHASHSEED": "1"},
        ).stdout
        for source in (source_of(release, tmp_path), ROOT / "src")
    ]
    assert said[0].count("takes too long") == 4
    assert said[0] == said[1]
