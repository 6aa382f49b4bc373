"""Pays 30 with examples/two_databases.py, and stops itself before the step in its argument."""

import os
import signal
import sys
from types import SimpleNamespace

import two_databases
from sqlalchemy import event

import comitia


def reach(step):
    if step == sys.argv[1]:
        print("stopped", flush=True)
        signal.raise_signal(signal.SIGSTOP)


def decide(*arguments):
    reach("decide")
    return decisions.commit(*arguments)


two_databases.TIMEOUT_S = int(sys.argv[2])
banks = {name: two_databases.engine_for(os.environ[name]) for name in ("BANK_A", "BANK_B")}
for name, engine in banks.items():
    for verb in ("prepare", "commit"):
        event.listen(engine, f"{verb}_twophase", lambda *_, step=f"{verb} {name}": reach(step))
decisions = comitia.open(two_databases.Decisions, "n3", node=3)
with comitia.within(60):
    watched = SimpleNamespace(prefix_and_time=decisions.prefix_and_time, commit=decide)
    two_databases.pay(watched, banks, 30)
print("paid")
