"""Where a script reaches a limit does not depend on what its member has run before."""

import pytest

from comitia.machines.cluster_state import LEVEL
from comitia.machines.redis import Redis
from comitia.machines.redis.scripts import engine

pytestmark = pytest.mark.heavy

MEGABYTE = "('x'):rep(1e6)"
NEEDS_MEMORY = "local own = ('y'):rep(1.2e6) for i = 1, 2e4 do end return 1"


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    monkeypatch.setattr(engine, "STEPS", 30_000)
    monkeypatch.setattr(engine, "MEMORY", 2 << 20)


def call(machine, *words):
    return machine.apply([[str(word).encode() for word in words]])[0]


def writes_until_timeout(machine, start=""):
    error = call(machine, "EVAL", f"{start} while true do redis.call('INCR', 'n') end", 0)
    assert "takes too long" in error.text
    return call(machine, "GETDEL", "n")


@pytest.mark.parametrize("pattern", ["^(%d+):[a-f]$", "x?x?x?x?x?%d*[a-f]*"])
def test_a_pattern_costs_as_many_instructions_in_the_next_script(pattern):
    machine, start = Redis(LEVEL), f"string.match(('12'):rep(50), '{pattern}')"
    assert writes_until_timeout(machine, start) == writes_until_timeout(machine, start)


def test_no_instruction_of_the_last_script_counts(monkeypatch):
    monkeypatch.setattr(engine, "STEPS", 10_000)
    machine = Redis(LEVEL)
    for loops in range(9_850, 10_000):  # the hook's next call falls into the next script's start
        call(machine, "EVAL_RO", "for i = 1, ARGV[1] do end", 0, loops)
        assert call(machine, "EVAL", "for i = 1, 15000 do end return 1", 0) == 1


@pytest.mark.parametrize(
    "script",
    [
        f"string.find({MEGABYTE}, '^y*y*z')",
        f"string.find('', {MEGABYTE}, 1, true)",
        f"cjson.decode({MEGABYTE})",
        f"cjson.encode({{{{{MEGABYTE}}}, type}})",
        f"cmsgpack.unpack(string.char(193) .. {MEGABYTE})",
        f"cmsgpack.pack({MEGABYTE}, {{[{{}}] = 1}})",
        "local text = ('x'):rep(8e6) return #(text .. text)",  # enlarges Lua's own buffer
    ],
)
def test_what_the_last_script_has_left_takes_no_memory(script):
    machine = Redis(LEVEL)
    call(machine, "EVAL_RO", script, 0)
    assert call(machine, "EVAL", NEEDS_MEMORY, 0) == 1


def test_ever_new_patterns_do_not_fill_the_interpreter():
    machine = Redis(LEVEL)
    for number in range(600):
        assert call(machine, "EVAL", "return ('x'):find(ARGV[1])", 0, f"[^{number}]") == 1
    assert call(machine, "EVAL", NEEDS_MEMORY, 0) == 1


@pytest.mark.parametrize("value", [MEGABYTE, repr("x" * 10**6)], ids=["variable", "constant"])
def test_a_library_takes_no_memory_from_other_scripts(value):
    machine = Redis(LEVEL)
    code = f"local own = {value} redis.register_function('size', function() return #own end)"
    assert call(machine, "FUNCTION", "LOAD", f"#!lua name=large\n{code}") == b"large"
    for _ in range(2):
        assert call(machine, "EVAL", NEEDS_MEMORY, 0) == 1
        assert call(machine, "FCALL", "size", 0) == 10**6
