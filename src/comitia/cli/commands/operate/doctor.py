"""`comitia doctor`: checks this machine and its cluster."""

from __future__ import annotations

import json
import os
import resource
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import click

from comitia import extension
from comitia.cli.support.node_options import (
    ClusterUnreachable,
    cluster_status,
    node_option,
    output_option,
)
from comitia.kernel.cluster_time import AGREE_MS
from comitia.node.admin.status import Status
from comitia.node.transport.frames import slow_checksums
from comitia.ops.cluster_health import assess_health, different_versions, extension_usage
from comitia.ops.membership import tolerated_faults
from comitia.system.fsync import sync, sync_data

SYNCS = 200
SLOW_SYNC_MS = 10.0
FILES = 4096
FREE_BYTES = 1 << 30
RTT_MS = 50.0

Finding = tuple[bool, str]


@click.command(epilog="Example: comitia doctor --data /var/lib/comitia")
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    default=".",
    help="The folder in which a node will keep its data.",
)
@node_option
@output_option
def command(data: Path, nodes: tuple[str, ...], output: str) -> None:
    """Check this machine and, if one runs, the cluster.

    The command tests the disk and the limits of this machine, then the members and their clocks.

    Exit code 1 when something needs attention.

    """
    findings = [*machine(data), *cluster(nodes)]
    if output == "json":
        click.echo(json.dumps([{"fine": fine, "text": text} for fine, text in findings]))
    else:
        for fine, text in findings:
            click.echo(f"  {'✔' if fine else '✘'} {text}")
    sys.exit(0 if all(fine for fine, _ in findings) else 1)


def machine(data: Path) -> Iterator[Finding]:
    """Check this machine."""
    where = next(path for path in (data, *data.absolute().parents) if path.is_dir())
    try:
        median_ms, worst_ms = sync_ms(where)
    except OSError as error:
        yield False, f"nothing can be written in {where}: {error.strerror}"
    else:
        how = "inline" if median_ms < 0.5 else "in a thread"
        yield (
            median_ms < SLOW_SYNC_MS,
            f"a sync of {where} takes {median_ms:.2f} ms (99 %: {worst_ms:.1f} ms): done {how}",
        )
    if (reason := slow_checksums()) is not None:
        yield False, reason
    disk = os.statvfs(where)
    free = disk.f_bavail * disk.f_frsize
    yield free > FREE_BYTES, f"{free / (1 << 30):.1f} GiB are free in {where}"


def sync_ms(where: Path) -> tuple[float, float]:
    """Return the median and 99th percentile of small synced writes in `where`."""
    path = where / f".comitia-doctor-{os.getpid()}"
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        os.pwrite(fd, bytes(1 << 20), 0)
        sync(fd)
        took = []
        for number in range(SYNCS):
            began_s = time.perf_counter()
            os.pwrite(fd, b"x" * 512, number * 4096)
            sync_data(fd)
            took.append((time.perf_counter() - began_s) * 1000)
    finally:
        os.close(fd)
        path.unlink()
    took.sort()
    return took[SYNCS // 2], took[SYNCS * 99 // 100]


def electorate(chief: Status) -> str:
    """Return how many voters may fail, or lie where they may, and whether fewer would do."""
    voters = len(chief.voters)
    tolerated = tolerated_faults(chief, voters)
    enough = next(
        fewer for fewer in range(voters + 1) if tolerated_faults(chief, fewer) == tolerated
    )
    more = "" if enough == voters else f"; {enough} would tolerate as many"
    return f"{voters} voters, {tolerated} of them may fail{more}"


def cluster(nodes: tuple[str, ...]) -> Iterator[Finding]:
    """Check the cluster, if there is one."""
    try:
        found, failed, _ = cluster_status(nodes)
    except ClusterUnreachable:
        yield not nodes, "no cluster answers" + ("" if nodes else " here; name one with --node")
        files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        yield open_files("a node started from here", files)
        yield True, f"the extension in C is {extension.described()}"
        return
    outlook = assess_health(found, failed)
    newest = outlook.lookout
    tolerated = tolerated_faults(newest, len(newest.voters))
    yield tolerated > 0, electorate(newest)
    if outlook.tolerates < tolerated:
        yield False, f"{outlook.verdict}: now {max(0, outlook.tolerates)} more of them may fail"
    if newest.led:
        leader = "none" if newest.leader is None else f"n{newest.leader}"
        yield outlook.serves, f"leader: {leader}"
    if not different_versions(found):
        yield True, f"version: {newest.version}"
    for line in extension_usage(found):
        yield True, line
    for note in outlook.notes:
        yield False, note
    for id, status in sorted(found.items()):
        for peer in status.peers:
            if peer.rtt_ms is not None and peer.rtt_ms > RTT_MS:
                far = f"n{id} to n{peer.node} and back takes {peer.rtt_ms:.0f} ms"
                yield False, f"{far}: raise election_timeout_ms"
        if status.files:
            yield open_files(f"n{id}", status.files)
    for name, error_ms in newest.clocks.items():
        if abs(error_ms) <= AGREE_MS:
            yield True, f"{name}: its clock is {error_ms:+} ms from that of the cluster"


def open_files(who: str, files: int) -> Finding:
    """Check how many files a node may have open."""
    few = "" if files >= FILES else "; raise it: ulimit -n, or LimitNOFILE under systemd"
    return files >= FILES, f"{who} may have {files:,} files open, one a client{few}"
