"""Every command that clients may send.

Each command is declared where it is defined: those that work on keys in
`comitia.machines.redis.commands`, those that a member answers by itself in the modules below.
"""

from __future__ import annotations

from comitia.frontends.redis.commands import (
    acl,
    client,
    config,
    diagnostics,
    pause,
    persistence,
    pubsub,
    sentinel,
    server,
    tracking,
    transaction,
)
from comitia.machines.redis import DATA
from comitia.machines.redis.command_spec import CommandTable

TABLE = CommandTable(
    DATA,
    client.commands,
    tracking.commands,
    pause.commands,
    server.commands,
    diagnostics.commands,
    acl.commands,
    pubsub.commands,
    persistence.commands,
    sentinel.commands,
    config.commands,
    transaction.commands,
)
