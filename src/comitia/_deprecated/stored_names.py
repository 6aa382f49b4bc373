"""The names under which replicated objects store Comitia's own classes.

A replicated object may keep a value that Comitia has returned, or an exception that it has raised.
The name of its class then appears in the log, in snapshots and in the digests that members compare.
During a rolling upgrade old and new members must write the same name, so a class that has moved is
still stored under its released one.
"""

from __future__ import annotations

from comitia._deprecated.aliases import MODULES, NAMES

_RELEASED = (
    "coordination.backend:Holder",
    "coordination.backend:Place",
    "embedded.door:Closed",
    "embedded.machine:TooOld",
    "embedded.values:Unkept",
    "net.config:ConfigError",
    "net.disk.papers:Outdated",
    "net.disk.segment:Corrupt",
    "net.disk.snapshots:SnapshotError",
    "net.disk.storage:Locked",
    "net.listening:PortTaken",
    "net.peers.book:BookError",
    "net.peers.certificates:CertificateError",
    "net.peers.keyring:KeysError",
    "net.protection:Unprotected",
    "serve.transactions:NotCommitted",
)
"""The classes that programs get from locks, objects and transactions, and that have moved since."""


def _current(released: str) -> str:
    """Translate a class's `module:name` in an earlier release to its current `module:name`."""
    module, _, name = released.partition(":")
    dotted = f"{MODULES.get(module, module)}.{name}"
    module, _, name = NAMES.get(dotted, dotted).rpartition(".")
    return f"{module}:{name}"


CURRENT_NAMES = {f"comitia.{each}": f"comitia.{_current(each)}" for each in _RELEASED}
"""Maps the stored name of a class to its current one."""
STORED_NAMES = {current: stored for stored, current in CURRENT_NAMES.items()}
"""Maps the current name of a class to its stored one."""
