"""The main program of an engine's process, which lives exactly as long as its member."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys
import threading
import time
import traceback

from comitia.engine.messages import FrameBuffer, Start, ToMember, decode_to_engine, framed
from comitia.engine.worker import Engine

CHECK_S = 1.0
"""How often the engine checks its files, and that its parent is alive."""


def serve(member: socket.socket, parent: int) -> None:
    """Handle the messages from the socket `member`, until it closes or `parent` has ended."""
    sending = threading.Lock()

    def send(message: ToMember) -> None:
        data = framed([message])
        with sending:
            try:
                member.sendall(data)
            except ConnectionError:
                os._exit(0)

    engine, frames, check_s = None, FrameBuffer(), time.monotonic() + CHECK_S
    readable = select.poll()
    readable.register(member, select.POLLIN)
    # A fork of the member may hold the other end of the socket, so its end alone does not suffice.
    while os.getppid() == parent:
        if readable.poll(CHECK_S * 1000):
            if not (data := member.recv(1 << 18)):
                return
            for message in map(decode_to_engine, frames.feed(data)):
                if isinstance(message, Start):
                    engine = Engine(message, send, threads=True)
                else:
                    assert engine is not None
                    engine.handle(message)
        if engine is not None and time.monotonic() > check_s:
            check_s = time.monotonic() + CHECK_S
            engine.check_files()


def main() -> None:
    """Serve the member whose socket and process id are the arguments."""
    # systemd signals all processes of a service at once, and the member still needs its engine
    # while it hands over its leadership.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    code = 0
    try:
        with contextlib.suppress(ConnectionError):  # the member ended without reading everything
            serve(socket.socket(fileno=int(sys.argv[1])), int(sys.argv[2]))
    except BaseException:  # noqa: BLE001 - the exit below must not wait for an endless statement
        traceback.print_exc()
        code = 1
    os._exit(code)  # SQLite's files survive an exit at any moment


if __name__ == "__main__":
    main()
