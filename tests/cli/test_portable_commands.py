"""The commands for study need neither POSIX nor an extra."""

import json
import os
import subprocess
import sys

import pytest

WITHOUT_POSIX = """
import enum, json, multiprocessing, os, signal, sys, time

multiprocessing.set_start_method("spawn")

for name in (
    "fcntl resource termios pwd grp pty tty curses syslog uvloop "
    "numpy scipy icu distributed pyspark pytest"
).split():
    sys.modules[name] = None
signals = "SIGABRT SIGFPE SIGILL SIGINT SIGSEGV SIGTERM".split()
missing = {
    os: "fork register_at_fork getuid geteuid getgid killpg setsid sched_getaffinity sysconf uname "
    "fdatasync pread pwrite O_DIRECTORY O_CLOEXEC O_NOFOLLOW O_NONBLOCK".split(),
    time: "clock_gettime clock_gettime_ns CLOCK_MONOTONIC CLOCK_BOOTTIME".split(),
    signal: [each.name for each in signal.Signals if each.name not in signals]
    + "alarm setitimer ITIMER_REAL pthread_kill pthread_sigmask".split(),
}
signal.Signals = enum.IntEnum("Signals", {name: getattr(signal, name) for name in signals})
for module, names in missing.items():
    for name in names:
        vars(module).pop(name, None)

from click.testing import CliRunner
from comitia.cli import main

for words, code, said in json.loads(sys.argv[1]):
    result = CliRunner().invoke(main, words.split(), catch_exceptions=False)
    assert (result.exit_code, said in result.output) == (code, True), (words, result.output)
"""

HISTORY = [
    {"type": "invoke", "process": 1, "f": "write", "value": 1},
    {"type": "ok", "process": 1, "f": "write", "value": 1},
    {"type": "invoke", "process": 2, "f": "read", "value": None},
    {"type": "ok", "process": 2, "f": "read", "value": 1},
]

COMMANDS = [
    ("lab start raft", 0, "raft-lab"),
    ("lab check raft-lab --language en", 1, "Election (§5.2)"),
    ("sim raft --seeds 2 --steps 100", 0, "2 of 2 seeds clean"),
    ("sim raft --seeds 2 --folder kept", 2, "needs Linux or macOS"),
    ("check two_generals hopeful", 0, "open: comitia explore"),
    ("history verify one.jsonl two.jsonl --model register", 0, "linearizable"),
    ("history verify one.jsonl --model register", 0, "linearizable"),
]


@pytest.mark.slow
def test_the_commands_for_study_run_without_posix_and_extras(tmp_path):
    for name in ("one", "two"):
        (tmp_path / f"{name}.jsonl").write_text("\n".join(map(json.dumps, HISTORY)))
    done = subprocess.run(
        [sys.executable, "-c", WITHOUT_POSIX, json.dumps(COMMANDS)],
        cwd=tmp_path,
        env={**os.environ, "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
