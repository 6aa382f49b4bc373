"""One shard of a Redis Cluster does not pass for the whole."""

import subprocess

import pytest
import redis
from redis.crc import key_slot
from redis_peer import server_of
from timeouts import wait

from comitia.system.ports import free_ports

pytestmark = pytest.mark.heavy

KEY_AND_END = b"\x00\x01k\x01v\xff" + bytes(8)
AOF_BASE = b"\xfa\x08aof-base\xc0\x01"
SLOT_MARKS = {"none": b"", "redis": b"\xf4\x07\x01\x00", "valkey": b"\xfa\x09slot-info\x057,1,0"}
SLOTS = 16384


@pytest.mark.parametrize("kind", [b"", AOF_BASE], ids=["saved", "append-only"])
@pytest.mark.parametrize("mark", SLOT_MARKS)
def test_import_and_compare_warn_of_a_file_that_names_slots(port, move, tmp_path, mark, kind):
    file = tmp_path / "dump.rdb"
    file.write_bytes(b"REDIS0012" + kind + SLOT_MARKS[mark] + KEY_AND_END)
    for command in ("import", "compare"):
        report = move(command, file, "--endpoint", port)
        assert report["equal"] == 1
        assert ("one shard" in str(report["warnings"])) == (mark != "none")


def test_a_file_that_valkey_saved_during_a_migration_of_slots_is_refused(port, move, tmp_path):
    file, job = tmp_path / "dump.rdb", b"\x28" + b"a" * 40 + b"\x01\x00\x07"
    file.write_bytes(b"VALKEY080\xf3" + job + KEY_AND_END)
    report = move("import", file, "--endpoint", port, code=1)
    assert "let the migration end" in report["damage"] and not report["copied"]


def save_shard(folder, slots, keys):
    """Let a server in cluster mode save those `keys` that lie in `slots`; return its file."""
    folder.mkdir()
    port, bus = free_ports(2)
    options = f"--bind 127.0.0.1 --port {port} --cluster-port {bus} --cluster-enabled yes"
    words = ["redis-server", *options.split(), "--cluster-require-full-coverage", "no"]
    with subprocess.Popen(words, cwd=folder, stdout=subprocess.PIPE) as process:
        try:
            assert any(b"Ready to accept" in line for line in process.stdout)
            with redis.Redis(port=port) as shard:
                shard.execute_command("CLUSTER", "ADDSLOTSRANGE", slots[0], slots[-1])
                wait(lambda: shard.cluster("INFO")["cluster_state"] == "ok", "the shard")
                shard.function_load("#!lua name=l\nredis.register_function('f', function() end)")
                for key in keys:
                    if key_slot(key) in slots:
                        shard.set(key, key)
                shard.save()
        finally:
            process.kill()
    return folder / "dump.rdb"


@pytest.mark.slow
@pytest.mark.peer("redis-server")
def test_the_steps_of_the_manual_move_all_shards(port, peer, move, tmp_path):
    keys = [b"k%d" % number for number in range(100)]
    halves = range(SLOTS // 2), range(SLOTS // 2, SLOTS)
    files = [save_shard(tmp_path / f"from{slots[0]}", slots, keys) for slots in halves]
    for file in files:
        warnings = move("import", file, "--endpoint", port)["warnings"]
        assert bool(warnings) == (server_of(peer()) != "7.0")
    reports = [move("compare", file, "--endpoint", port, code=1) for file in files]
    assert not any(each[field] for each in reports for field in ("missing", "different", "damage"))
    with redis.Redis(port=port) as client:
        assert sum(each["equal"] for each in reports) == client.dbsize() == len(keys)
