"""A service with a replicated object.  Each connection gets a thread, and sends a new name.

    python soak_program.py member|worker DIRECTORY PORT

A worker shares a member's directory, and so calls the object through that member's process.
"""

import contextlib
import socketserver
import sys

import comitia
from comitia.kernel.persistent_log import Log


class Orders:
    def __init__(self):
        self.recent = {}

    @comitia.command
    def add(self, name, text):
        if name in self.recent:
            raise ValueError(name)
        self.recent[name] = text
        if len(self.recent) > 20:
            del self.recent[next(iter(self.recent))]
        return name

    @comitia.query
    def text_of(self, name):
        return self.recent[name]


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        name = self.rfile.readline().decode()
        with locks.lock(name):
            orders.add(name, name * 100)
        with contextlib.suppress(ValueError):
            orders.add(name, name * 100)
        with contextlib.suppress(KeyError):
            orders.text_of(f"not {name}")
        self.wfile.write(b"done")


class Server(socketserver.ThreadingTCPServer):
    daemon_threads, request_queue_size = True, 100


if __name__ == "__main__":
    _, directory, port = sys.argv[1:]
    # An idle member takes a snapshot before the probe can, and would keep entries that it covers.
    Log.trailing = lambda log, last, *limits: last + 1
    orders = comitia.open(Orders, directory)
    locks = comitia.connect(orders, ttl=30)
    Server(("127.0.0.1", int(port)), Handler).serve_forever()
