"""How far this member had executed its log when its process ended, however that happened.

    data/executed    slot and term of the last entry that was executed

A member alone cannot know which entries of its log are decided, and the others may be unreachable
when it starts again.  So it notes how far it has come, in a file that is mapped into memory: this
costs no system call and outlives the process.  After a power failure the note may be older, or
missing; then the member learns the rest from the others.

An entry with this slot and this term vouches for all earlier ones (Ongaro 2014, section 3.5).
"""

from __future__ import annotations

import mmap
import struct
from pathlib import Path

from comitia.kernel import Slot
from comitia.node.host import Host
from comitia.node.storage import datadir
from comitia.protocols.raft.raft import Raft

_RECORD = struct.Struct("<QQ")


class AppliedIndex:
    """The note of one member."""

    def __init__(self, directory: Path) -> None:
        """Raises OSError."""
        with open(directory / datadir.EXECUTED, "a+b") as file:
            file.truncate(_RECORD.size)
            self._map = mmap.mmap(file.fileno(), _RECORD.size)

    def note(self, node: Raft, slot: Slot) -> None:
        """Note that the entry of `slot`, which is decided, is about to be executed."""
        log = node.log
        if log.first < slot <= log.last:
            _RECORD.pack_into(self._map, 0, slot, log[slot].term)

    def repeat(self, host: Host, alone: bool) -> None:
        """Execute again what `host` had executed; it has loaded its state and not begun.

        A member that is `alone` has decided every entry of its log.
        """
        node = host.node
        assert isinstance(node, Raft)
        log = node.log
        slot, term = (log.last, log[log.last].term) if alone else _RECORD.unpack_from(self._map)
        if log.first < slot <= log.last and log[slot].term == term:
            for each in range(host.applied + 1, slot + 1):
                host.apply(each, log[each].value)
            node.decided = slot
