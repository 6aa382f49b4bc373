"""Commands start quickly, because they import only what they need."""

from __future__ import annotations

import subprocess
import sys

import pytest

from comitia.ops.local_cluster import Ports


@pytest.mark.slow
@pytest.mark.parametrize(
    ("modules", "needless"),
    [
        (
            "comitia.cli.commands.operate.status",
            {"comitia.node.host", "comitia.machines"},
        ),
        (
            "comitia.cli.commands.run.serve, comitia.frontends.registry",
            {"comitia.protocols.pbft", "lupa"},
        ),
    ],
)
def test_a_command_imports_nothing_large_that_it_does_not_need(modules: str, needless) -> None:
    program = f"import sys, {modules}; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert needless.intersection(imported) == set()


NODE = """
import os, socket, sys, threading, time

def report_after_a_write():
    while True:
        try:
            with socket.create_connection(("127.0.0.1", {port})) as client:
                client.sendall(b"SET key value\\r\\n")
                if client.recv(100).startswith(b"+OK"):
                    break
        except OSError:
            pass
        time.sleep(0.1)
    print(*[*sys.modules], flush=True)
    os._exit(0)

threading.Thread(target=report_after_a_write, daemon=True).start()
from comitia.cli import main
main()
"""
TERMINAL = {"rich", "pygments"}
OTHER_SERVICES = {
    "apsw", "icu", "quickjs", "rocksdict", "comitia.wire.http2", "comitia.wire.hrana",
    "comitia.frontends.zookeeper.connection", "comitia.frontends.etcd.dispatch",
    "comitia.frontends.sql.databases", "comitia.frontends.couchdb.hub",
}  # fmt: skip


@pytest.mark.slow
def test_a_redis_node_imports_no_terminal_library_and_nothing_for_other_clients(tmp_path):
    ports = Ports.free(1)[1]
    flags = [f"--{name}=127.0.0.1:{getattr(ports, name)}" for name in ("redis", "peer", "http")]
    command = [sys.executable, "-c", NODE.format(port=ports.redis), "serve", "--data", tmp_path]
    node = subprocess.run([*command, *flags], capture_output=True, text=True, check=True)
    imported = {*node.stdout.split()}
    assert "comitia.node.host" in imported and "[info     ] serving" in node.stderr
    assert imported & (TERMINAL | OTHER_SERVICES) == set()


@pytest.mark.slow
def test_a_member_inside_a_program_imports_no_terminal_library(tmp_path):
    program = f"""
import sys, comitia
class Empty:
    @comitia.command
    def touch(self): pass
comitia.open(Empty, sys.argv[1], http="127.0.0.1:{Ports.free(1)[1].http}").touch()
print(*sys.modules)
"""
    imported = subprocess.check_output([sys.executable, "-c", program, tmp_path], text=True).split()
    assert "uvicorn" in imported and TERMINAL.isdisjoint(imported)
