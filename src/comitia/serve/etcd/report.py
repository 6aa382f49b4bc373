"""What the etcd service tells operators about itself."""

from __future__ import annotations

from typing import TYPE_CHECKING

from comitia.machines.etcd.machine import NOSPACE
from comitia.net.operators.health import full_disk

if TYPE_CHECKING:
    from comitia.serve.etcd.door import EtcdDoor

VERSION, CLUSTER_VERSION = "3.5.21", "3.5.0"
"""Clients choose features by it: Kubernetes only asks for progress from 3.5.13 on."""


def alarm_name(kind: int) -> str:
    """Return etcd's name for a kind of alarm."""
    return {NOSPACE: "NOSPACE", 2: "CORRUPT"}.get(kind, "UNKNOWN")


def alarms(door: EtcdDoor) -> list[tuple[int, int]]:
    """Return member and kind of the stored alarms, and NOSPACE while a full disk refuses puts.

    That one cannot be written to the log, and ends by itself.
    """
    member = full_disk(door.host)
    return sorted(door.machine.alarms | (set() if member is None else {(member, NOSPACE)}))
