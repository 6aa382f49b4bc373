"""Makes `subprocess.Popen` fork `python -m comitia` from a template that has imported Comitia.

The imports are most of a node's start, and the tests start thousands of nodes and commands.  The
forked process is a real child of the test, with its own arguments, variables, directory and
streams, and with the network of the thread that has started it.  So a test kills, pauses and awaits
it as usual.  Every other program starts anew, and so does Comitia with variables that Python reads
at its start, and on systems other than Linux.

This file is also the program of the templates.
"""

import ctypes
import gc
import importlib
import inspect
import itertools
import marshal
import os
import resource
import runpy
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

SOURCE = str(Path(__file__).parents[2] / "src")
PRELOADED = (
    *(f"comitia.cli.commands.operate.{name}" for name in ("backup", "members", "status", "verify")),
    *(f"comitia.frontends.{name}.listener" for name in ("couchdb", "etcd", "sql", "zookeeper")),
    *(f"comitia.protocols.{name}" for name in ("multipaxos", "pbft", "raft", "viewstamped", "zab")),
    "comitia.cli.commands.run.serve",
    "comitia.frontends.registry",
    "comitia.node.admin.http_server",
    "comitia.service.member_process",
    "anyio._backends._asyncio",
    "uvicorn.protocols.http.h11_impl",
)
TEMPLATES = 3
"""They take turns, so the members of a cluster have different hash seeds, as real ones do."""
READ_AT_START = ("PYTHON", "LD_", "LC_", "LANG", "TZ", "COMITIA_EXTENSION")
"""The prefixes of the variables that have no effect after the imports."""
COMMON_HASH_SEED = {"PYTHONHASHSEED": "0"}
"""Without it, the PBFT replica of an object starts anew by itself.  One more template has it."""
LIMITS = (resource.RLIMIT_NOFILE, resource.RLIMIT_FSIZE, resource.RLIMIT_AS)
SET_PARENT_DEATH_SIGNAL, SET_CHILD_SUBREAPER = 1, 36
REQUEST_BYTES = 128 * 1024
OWN_NETWORK = "/proc/thread-self/ns/net"


def prctl(option, value):
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_ulong(value)) != 0:
        raise OSError(ctypes.get_errno(), "prctl")


def join_network(descriptor):
    """Move this thread into the network namespace `descriptor`, unless it is there already."""
    if os.path.samestat(os.fstat(descriptor), os.stat(OWN_NETWORK)):
        return
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, 0) != 0:
        raise OSError(ctypes.get_errno(), "setns")


def read_at_start(variables):
    found = {name: value for name, value in variables.items() if name.startswith(READ_AT_START)}
    if found.get("PYTHONPATH") == SOURCE:  # the installation is editable
        del found["PYTHONPATH"]
    return found


class ForkedStarts:
    """The templates of one process of pytest."""

    def __init__(self):
        self.enabled = False
        self._owner, self._variables = os.getpid(), dict(os.environ)
        self._seeded = self._variables | COMMON_HASH_SEED
        self._templates, self._turns = {}, itertools.cycle(range(TEMPLATES))
        self._forking = threading.Lock()

    def install(self):
        start_anew = subprocess.Popen._execute_child
        signature = inspect.signature(start_anew)

        def start(process, *arguments):
            call = signature.bind(process, *arguments).arguments
            if (request := self._request(call)) is None:
                return start_anew(process, *arguments)
            ends = (call["p2cread"], call["c2pwrite"], call["errwrite"])
            streams = [inherited if end == -1 else end for inherited, end in enumerate(ends)]
            process.pid, process._child_created = self._fork(request, streams), True
            pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
            return process._close_pipe_fds(*(call[name] for name in pipes))

        if sys.platform == "linux":
            subprocess.Popen._execute_child = start

    def _request(self, call):
        """Describe the process that a call of `Popen` asks for; None if it must start anew."""
        from comitia.ops.local_cluster import _END_WITH_PARENT

        special = ("executable", "preexec_fn", "pass_fds", "shell", "uid", "gid")
        if not self.enabled or os.getpid() != self._owner or any(map(call.get, special)):
            return None
        if not isinstance(call["args"], list | tuple) or call["process_group"] != -1:
            return None
        words = [*map(os.fsdecode, call["args"])]
        if ends_with_parent := words[1:3] == ["-ISc", _END_WITH_PARENT]:
            del words[:4]
        if safe_path := words[1:2] == ["-P"]:
            del words[1]
        variables = os.environ if call["env"] is None else call["env"]
        if words[:3] != [sys.executable, "-m", "comitia"]:
            return None
        if read_at_start(variables) not in map(read_at_start, (self._variables, self._seeded)):
            return None
        return {
            "words": words[3:],
            "safe_path": safe_path,
            "variables": {name: os.fsdecode(value) for name, value in variables.items()},
            "directory": os.path.abspath(call["cwd"] or "."),
            "limits": {kind: resource.getrlimit(kind) for kind in LIMITS},
            "new_session": call["start_new_session"],
            "ends_with_parent": ends_with_parent,
            "parent": self._owner,
        }

    def _fork(self, request, streams):
        """Have a template fork twice, and adopt the orphan.  Return its process ID."""
        reader, writer = os.pipe()
        with self._forking, open(reader, "rb") as answer:
            if COMMON_HASH_SEED.items() <= request["variables"].items():
                template = self._template(TEMPLATES, self._seeded)
            else:
                template = self._template(next(self._turns), self._variables)
            prctl(SET_CHILD_SUBREAPER, 1)  # only for now, or this process adopts others' orphans
            try:
                with open(writer, "wb"), open(OWN_NETWORK) as network:
                    descriptors = [*streams, network.fileno(), writer]
                    socket.send_fds(template, [marshal.dumps(request)], descriptors)
                return int(answer.read())
            finally:
                prctl(SET_CHILD_SUBREAPER, 0)

    def _template(self, number, variables):
        if number not in self._templates:
            ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
            with theirs:
                process = subprocess.Popen(
                    [sys.executable, "-P", __file__, str(theirs.fileno())],
                    env=variables,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    pass_fds=[theirs.fileno()],
                )
            assert ours.recv(1), "the template has failed to import Comitia"
            self._templates[number] = ours, process
        return self._templates[number][0]

    def close(self):
        for channel, process in self._templates.values():
            channel.close()
            process.kill()  # a fork of this process may still hold the channel
            process.wait()


def await_requests(channel):
    """Fork for each request, until pytest ends.  Only the new processes return."""
    while True:
        request, descriptors, _, _ = socket.recv_fds(channel, REQUEST_BYTES, 5)
        if not request:
            os._exit(0)
        if (intermediate := os.fork()) == 0:
            if os.fork() != 0:
                os._exit(0)
            channel.close()
            return marshal.loads(request), descriptors
        for descriptor in descriptors:
            os.close(descriptor)
        os.waitpid(intermediate, 0)


def become(request, descriptors):
    """Give this process all that `Popen` and Python's start would have given it."""
    *streams, network, answer = descriptors
    join_network(network)
    os.close(network)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(request["variables"])
    for kind, limit in request["limits"].items():
        resource.setrlimit(kind, limit)
    if request["new_session"]:
        os.setsid()
    while os.getppid() != request["parent"]:
        os.kill(request["parent"], 0)  # it raises if pytest has ended
        time.sleep(0.001)
    if request["ends_with_parent"]:
        prctl(SET_PARENT_DEATH_SIGNAL, signal.SIGTERM)
    sys.argv[1:] = request["words"]
    sys.orig_argv[1:] = ["-m", "comitia", *request["words"]]
    if not request["safe_path"]:
        sys.path.append(request["directory"])  # where `comitia.__main__` puts it
    with open(answer, "w") as file:
        file.write(str(os.getpid()))


if __name__ == "__main__":
    gc.disable()
    for module in PRELOADED:
        importlib.import_module(module)
    gc.freeze()
    gc.enable()
    channel = socket.socket(fileno=int(sys.argv[1]))
    channel.send(b"!")
    become(*await_requests(channel))
    runpy.run_module("comitia", run_name="__main__", alter_sys=True)
