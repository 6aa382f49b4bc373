"""A user's own files, and the command as a user runs it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

TOKENS = """
import os, signal, threading
from dataclasses import replace

from comitia.kernel import Codec, Message, Node, Protocol, View


class Token(Message):
    hops: int


class Passes(Node):
    def __init__(self, id, voters):
        self.id, self.voters = id, voters

    def on_start(self, out):
        if self.id == 1:
            out.send(2, Token(0))

    def on_message(self, src, message, out):
        from tokens_rules import HOPS  # a second module, imported late

        if len(self.voters) == 3:  # in one seed of five
            self.among_three()
        if message.hops < HOPS:
            out.send(src, Token(message.hops + 1))

    def among_three(self):
        pass


class Fails(Passes):
    def among_three(self):
        raise AssertionError("three are a crowd")


class Dies(Passes):
    def among_three(self):
        os._exit(7)


class Hangs(Passes):
    def among_three(self):
        threading.Event().wait()


class Waits(Passes):
    def among_three(self):
        import tokens_rules

        tokens_rules.wait_at_the_gate()


class KillsWorker(Passes):
    def among_three(self):
        os.kill(os.getppid(), signal.SIGKILL)
        os._exit(1)


CODEC = Codec("tokens", 1, [Token])
PASSES = Protocol(
    "tokens", "", CODEC, Passes, (), lambda _: View("", 0, None, 0, 0, ()), sizes=(2, 2, 2, 2, 3)
)
FAILS, DIES, HANGS, WAITS, KILLS_WORKER = (
    replace(PASSES, make=kind) for kind in (Fails, Dies, Hangs, Waits, KillsWorker)
)
ALL_DIE = replace(DIES, sizes=(3,), make=Dies)


def named(name):
    return globals()[name]
"""

RULES = """
import os, time

HOPS = 5


def wait_at_the_gate():
    open(f"{os.environ['GATE']}.reached", "w").close()
    while not os.path.exists(os.environ["GATE"]):
        time.sleep(0.02)
"""


def write_tokens(folder: Path) -> None:
    (folder / "tokens.py").write_text(TOKENS)
    (folder / "tokens_rules.py").write_text(RULES)


def start(folder: Path, line: str, **environment: str) -> subprocess.Popen[str]:
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}
    return subprocess.Popen(
        [sys.executable, "-m", "comitia", *line.split()],
        cwd=folder,
        env=inherited | environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # also in the background
    )


def run(folder: Path, line: str, **environment: str) -> tuple[int, str]:
    with start(folder, line, **environment) as process:
        said = process.communicate()[0]
    return process.returncode, said


def until(condition: Callable[[], Any], driver: subprocess.Popen[str]) -> None:
    end = time.monotonic() + 200
    while not condition():
        if driver.poll() is not None or time.monotonic() > end:
            driver.kill()
            assert condition(), driver.communicate()[0]
        time.sleep(0.02)


def seeds_in(folder: Path) -> list[int]:
    """Return the seeds that the complete lines of a result file name, with any repetitions."""
    file = folder / "results.jsonl"
    lines = file.read_text().split("\n")[:-1] if file.exists() else []
    return sorted(s for line in lines for pair in json.loads(line)["ranges"] for s in range(*pair))
