"""Settings and waits with which tests of real processes hold on a slow and overloaded machine."""

from __future__ import annotations

import contextlib
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

PATIENT = {"COMITIA_TIMEOUT_MS": "50000"}
"""Nodes give a command up only just before the clients of the tests do."""

_SILENCE = {
    "raft": "election_timeout_ms",
    "multipaxos": "lease_ms",
    "viewstamped": "view_change_timeout_ms",
    "zab": "timeout_ms",
}
"""The option that says how long a leader may be silent."""


def steady_variables(protocol: str = "raft") -> dict[str, str]:
    """Return the variables of patient nodes that let their leader be silent five times as long."""
    option = _SILENCE.get(protocol)
    return PATIENT | ({"COMITIA_OPTIONS": f"{option}=1500"} if option else {})


def wait(condition: Callable[[], Any], what: str, within_s: float = 60) -> Any:
    """Return what `condition` gives once that is true; AssertionError when it never is."""
    deadline_s = time.monotonic() + within_s
    while True:
        last = time.monotonic() > deadline_s  # one look may outlast the deadline, and be outdated
        if result := condition():
            return result
        assert not last, f"waited {within_s} s in vain for {what}"
        time.sleep(0.05)


def wait_for_port(server: subprocess.Popen[bytes], port: int) -> None:
    """Wait until `server` listens at `port`."""

    def listens() -> bool:
        assert server.poll() is None, f"{server.args} has ended"
        try:
            socket.create_connection(("127.0.0.1", port)).close()
        except ConnectionRefusedError:
            return False
        return True

    wait(listens, f"port {port}")


def copy_in_use(folder: Path, to: Path) -> None:
    """Copy the folder of a running member, without its socket and the files that it renames now."""

    def copy(source: str, target: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            shutil.copy2(source, target)

    shutil.copytree(folder, to, ignore=shutil.ignore_patterns("door", "spare*"), copy_function=copy)
