"""Sends state changes to systemd (`sd_notify`), for a service with `Type=notify`."""

from __future__ import annotations

import os
import socket

from comitia.system.logging import Logger

log = Logger("comitia.systemd")


def notify(state: str) -> None:
    """Send `state`, such as "READY=1", to systemd; do nothing unless NOTIFY_SOCKET is set."""
    path = os.environ.get("NOTIFY_SOCKET")
    if not path:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        try:
            sock.sendto(state.encode(), "\0" + path[1:] if path.startswith("@") else path)
        except OSError as error:
            log.warning("systemd not notified", error=str(error))
