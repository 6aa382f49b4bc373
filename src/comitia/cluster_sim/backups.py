"""Takes and restores backups of a simulated cluster, with the code of `comitia backup` and `comitia
restore`, on an operator's machine.
"""

from __future__ import annotations

from collections.abc import Coroutine
from pathlib import Path
from random import Random
from typing import Any, TypeVar

from comitia.cluster_sim.cluster import SimulatedCluster
from comitia.cluster_sim.disk import Disk
from comitia.cluster_sim.member_checks import ClusterHistory
from comitia.cluster_sim.world import SUBNET, Machine
from comitia.kernel.coverage_marks import mark
from comitia.node.application_files import whole_digest
from comitia.node.storage.backup_file import Backup, BackupError
from comitia.ops.backup import BackupFailed, loaded_backup, verify_backup
from comitia.ops.restore import NewCluster, bootstrap_from, origins_of

T = TypeVar("T")

HOST = f"{SUBNET}.199"
DIRECTORY = Path("operator")


async def take_backup(cluster: SimulatedCluster, id: int) -> Path | None:
    """Download a backup from member `id` and check it; return None if no whole one has arrived."""
    world, history = cluster.world, cluster.history
    least = history.applied_by(world.now)
    DIRECTORY.mkdir(exist_ok=True)
    path = DIRECTORY / f"backup-{next(world.order)}"

    async def verify() -> None:
        with Backup(path, sealed=False) as backup:
            found = verify_backup(backup)
        if found.slot < least:
            world.fail("backups", f"a backup of n{id} ends at slot {found.slot}, before {least}")
        if cluster.checks_members and not found.stalled:
            memory, files = (history.digests[found.slot, part][0] for part in ("memory", "files"))
            if found.digest != whole_digest(memory, files).hex():
                world.fail("backups", f"a backup of n{id} differs from slot {found.slot}")

    try:
        path.write_bytes(await cluster.download(id, "/backup", {}))
        await _as_operator(cluster, verify())
    except (OSError, BackupError, BackupFailed) as error:
        if isinstance(error, BackupFailed) and not isinstance(error.__cause__, BackupError):
            raise
        world.note("operator", f"no backup: {error}")
        return None
    mark("backup.verified")
    return path


async def restore_backup(cluster: SimulatedCluster, path: Path) -> None:
    """Replace the data of all members with those of a new cluster, made from the backup `path`."""
    new = NewCluster(path.name, cluster.protocol, tuple(cluster.ids), path.with_suffix(".new"))

    async def restore() -> None:
        with Backup(path) as backup, loaded_backup(backup) as service:
            await bootstrap_from(service, new, origins_of(backup, lost=True), new.data)

    for id in new.ids:
        cluster.kill(id)
    await _as_operator(cluster, restore())
    cluster.name, cluster.founders, cluster.history = new.name, new.ids, ClusterHistory()
    for id in new.ids:
        cluster.disk(id).replace(new.data / f"n{id}")
        cluster.start(id)
    mark("backup.restored")


async def _as_operator(cluster: SimulatedCluster, work: Coroutine[Any, Any, T]) -> T:
    world = cluster.world
    if HOST not in world.machines:
        Machine(world, "operator", HOST, Disk(DIRECTORY, Random(0), sync_s=0)).spawn()
    return await world.machines[HOST].run(work)
