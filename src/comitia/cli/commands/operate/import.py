"""`comitia import`: copies the data of Redis, Valkey, ZooKeeper or etcd into a cluster."""

from __future__ import annotations

from typing import Any

import click

from comitia.cli.support.migration_options import migrate, source_options
from comitia.cli.support.node_options import credential_options, output_option


@click.command(epilog="Example: comitia import /var/lib/redis/dump.rdb")
@click.argument("source")
@source_options
@click.option(
    "--replace",
    is_flag=True,
    help="Overwrite Redis keys and ZooKeeper nodes that the cluster has already.",
)
@click.option(  # ignored, but still accepted because released versions needed it
    "--catch-up", default=1_000_000, type=click.IntRange(0), hidden=True, expose_value=False
)
@credential_options
@output_option
def command(**options: Any) -> None:
    """Copy the data of Redis, ZooKeeper or etcd into a cluster.

    \b
    SOURCE is one of:
      a dump.rdb, an append-only file or the appendonlydir of Redis or Valkey
      the data directory of ZooKeeper, or a snapshot file
      zookeeper://HOST:PORT[/PATH], a running ZooKeeper
      a file that `etcdctl snapshot save` has written

    After an interruption run the same command again: it adds only what is missing.

    The exit code is 1 if the cluster does not have all data of SOURCE in the end, or if a repeated
    import finds entries that SOURCE lacks.
    """
    migrate(copying=True, **options)
