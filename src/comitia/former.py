"""Modules under the names that they had in released versions, for programs that import them."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from importlib.abc import Loader
else:
    Loader = object  # Python needs only the methods, and `importlib.abc` is slow to import

MOVED = {
    "comitia.kernel.promise": "comitia.kernel.invariant",
    "comitia.net.process": "comitia.service.process",
    "comitia.serve.backend": "comitia.service.backend",
    "comitia.serve.expiry": "comitia.service.expiry",
    "comitia.serve.gathering": "comitia.service.gathering",
    "comitia.serve.inquiries": "comitia.service.inquiries",
    "comitia.serve.lapses": "comitia.service.leases",
    "comitia.serve.leaderless": "comitia.service.leaderless",
    "comitia.serve.measures": "comitia.service.measures",
    "comitia.serve.outbox": "comitia.service.outbox",
    "comitia.serve.register_scripts": "comitia.serve.redis.register_scripts",
    "comitia.serve.registers": "comitia.serve.redis.registers",
    "comitia.serve.service": "comitia.service.replicated",
}

_ROOMS = {
    "disk": """
        compaction papers pieces renumbering rewriting segment snapshots storage syncing threads
        wal
    """,
    "peers": """
        acceptance authority book certificates connections dialling frames greeting keyring
        links report snapshot_transfer
    """,
    "operators": """
        answers backups diagnosis events founding guesses health http metrics operations outlook
        passwords remote revival status survey systemd
    """,
}
for _room, _names in _ROOMS.items():
    MOVED |= {f"comitia.net.{name}": f"comitia.net.{_room}.{name}" for name in _names.split()}

_PROTOCOLS = """
    abd byzantine caspaxos commit multipaxos paxos pbft raft redlock two_generals viewstamped zab
"""
for _name in _PROTOCOLS.split():
    MOVED[f"comitia.protocols.{_name}.promises"] = f"comitia.protocols.{_name}.invariants"


class Former(Loader):
    """Finds a module by its former name; asked only for what is found nowhere else."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return how to load the module, if it was moved."""
        return ModuleSpec(name, self) if name in MOVED else None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Return the module that has another name by now."""
        module = import_module(MOVED[spec.name])
        spec.loader_state = module.__spec__  # importing replaces it
        return module

    def exec_module(self, module: ModuleType) -> None:
        """It was executed under its own name."""
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state


def keep_names() -> None:
    """Let programs import modules by their former names."""
    if not any(isinstance(each, Former) for each in sys.meta_path):
        sys.meta_path.append(Former())
