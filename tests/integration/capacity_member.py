"""`comitia`, with a member that has a fault when it gets a signal.

SIGUSR1 changes a value of the case of `changed_data.CASES` that the first argument names.  After
SIGUSR2, a PBFT replica rolls back its next tentative batch, as if another one had been committed.
Between two SIGWINCH, replica 1 and its peers take no snapshot at the same slot.
Nothing here keeps a member alive after its restart.
"""

import asyncio
import random
import signal
import sys
import weakref
from pathlib import Path
from types import SimpleNamespace

from comitia.cli import main
from comitia.node.delivery import Delivery
from comitia.node.storage.compaction import Compaction
from comitia.service.member_process import ServerMember


def change_value(case, member):
    machine = member.server.application.machine
    case.change(SimpleNamespace(primary=machine) if member.protocol.has_gateway else machine)


def roll_back_next_batch():
    execute = Delivery.execute_tentatively

    def execute_and_roll_back(host, *arguments):
        execute(host, *arguments)
        if host.application.ahead:
            Delivery.execute_tentatively = execute
            host.roll_back()

    Delivery.execute_tentatively = execute_and_roll_back


def toggle_out_of_step(keep=Compaction.keep):
    def keep_own_share(compaction, slot):
        if (random.Random(slot).random() < 0.5) == (compaction._local.id == 1):
            keep(compaction, slot)

    Compaction.keep = keep_own_share if Compaction.keep is keep else keep


if __name__ == "__main__":
    sys.path.append(str(Path(__file__).parents[1] / "support"))
    from changed_data import CASES

    case, open_member = CASES[sys.argv.pop(1)], ServerMember.open

    async def open_with_faults(member):
        loop, weak_member = asyncio.get_running_loop(), weakref.ref(member)
        loop.add_signal_handler(signal.SIGUSR1, lambda: change_value(case, weak_member()))
        loop.add_signal_handler(signal.SIGUSR2, roll_back_next_batch)
        loop.add_signal_handler(signal.SIGWINCH, toggle_out_of_step)
        await open_member(member)

    ServerMember.open = open_with_faults
    main()
