"""`comitia`, with bugs in INCRBYFLOAT and GETSET, and little room for one batch."""

import os
import signal
import time

from comitia.cli import main
from comitia.machines.redis import machine
from comitia.node.storage.file_snapshots import FileSnapshots
from comitia.service.stalls import catch_up, crash_record, runaway

if __name__ == "__main__":
    for table in machine._BOUNDS + machine._DISK_BOUNDS:
        table[b"INCRBYFLOAT"] = lambda db, args: 1 / 0, 3, 3
        table[b"GETSET"] = lambda db, args: signal.raise_signal(signal.SIGKILL), 3, 3
    if "OOM_KILLS" in os.environ:
        crash_record.oom_kills = time.monotonic_ns  # it grows with each death
    runaway.LONGEST_S = float(os.environ.get("LONGEST_S", runaway.LONGEST_S))
    if "UNLIMITED_REPLAYS" in os.environ:
        catch_up.StalledService._is_timed = lambda self, replay: False
    runaway.memory_limit = lambda: 300 << 20
    if "NO_CHECKPOINTS" in os.environ:
        FileSnapshots.request_checkpoint = lambda self: None
    main()
