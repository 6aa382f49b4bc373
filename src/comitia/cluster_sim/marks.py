"""Finds the coverage marks (`comitia.kernel.coverage_marks`) that the package declares."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import cache
from pathlib import Path

import comitia

RARE = {
    "backup.restored",
    "backup.verified",
    "batch.answered-from-snapshot",
    "etcd.long-range",
    "etcd.watch-across-snapshot",
    "lease.expiry-overtaken",
    "lease.renewal-overtakes",
    "member.replaced-after-lost-disk",
    "member.stopped-by-damage",
    "pages.piece-staged",
    "pages.torn-journal",
    "sql.entry-in-pieces",
    "sql.forwarded-write-repeated",
    "sql.holder-evicted",
    "sql.undecided-commits-dropped",
    "stall.backlog-restored",
    "stall.files-unpacked",
    "transfer.aborted",
    "wal.disk-full",
    "wal.disk-hangs",
}
"""Fewer than about one seed in ten reaches these, so CI's seeds may miss one after any change."""
_CALL = re.compile(rb' mark\("([\w-]+\.[\w.-]+)"\)')


@cache
def declared_marks() -> tuple[str, ...]:
    """Return the names of all marks, sorted."""
    sources = map(Path.read_bytes, Path(comitia.__file__).parent.rglob("*.py"))
    return tuple(sorted({name.decode() for source in sources for name in _CALL.findall(source)}))


def missed_marks(reached: Collection[str], rare: bool) -> list[str]:
    """Return the marks that are not among `reached`; those in `RARE` only if `rare` is true."""
    return [name for name in declared_marks() if name not in reached and (rare or name not in RARE)]
