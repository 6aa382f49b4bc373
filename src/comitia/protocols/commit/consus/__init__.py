"""Consus: transactions across data centres, in three wide-area delays.

Source: Robert Escriva and Robbert van Renesse, "Consus: Taming the Paxi", 2016.

Every centre holds all data.  A transaction runs in one centre, called its home.  It commits if a
majority of the centres validate its reads.  Read `messages.py`, `data_centre.py` (the commit), then
`anti_entropy.py`.

**Left out**  The replication inside a centre, which is one node here; changes of the centres.

**Differs** The paper collects the votes with generalized Paxos, where a fast quorum of three
centres needs all three.  Votes of different centres never conflict, so here each vote has its own
instance of Paxos, and a majority suffices.  A centre that cannot lock a key at once votes no; it
never waits and never takes a lock away.  The home takes its locks when the commit begins, not while
the transaction runs.
"""

from comitia.kernel import Codec, Protocol, Request
from comitia.protocols.commit.consus import models
from comitia.protocols.commit.consus.data_centre import Consus
from comitia.protocols.commit.consus.invariants import INVARIANTS
from comitia.protocols.commit.consus.messages import MESSAGES, Get, Transact
from comitia.protocols.commit.consus.specification import SPECIFICATION
from comitia.protocols.commit.consus.status_view import LOOK, view


def ask(token: int, verb: str, key: str, value: bytes) -> Request:
    """Return the transaction that a simulated client sends to read, write or delete `key`.  If
    `token` is a multiple of three, a write or delete also writes a key that all clients share.
    """
    if verb == "read":
        return Get(token, key.encode())
    shared = ((b"shared", value),) if token % 3 == 0 else ()
    return Transact(token, (), ((key.encode(), value if verb == "write" else None), *shared))


CONSUS = Protocol(
    name="consus",
    source='Robert Escriva and Robbert van Renesse, "Consus: Taming the Paxi", 2016',
    codec=Codec("consus", 1, MESSAGES),
    make=Consus,
    invariants=INVARIANTS,
    view=view,
    appearance=LOOK,
    stress={"patience_ms": ((20, 60), (200, 400)), "tidy_ms": ((50, 100),)},
    make_request=ask,
    verbs=("read", "write", "delete"),
    models=(models.consus, models.consus_take_over, models.consus_conflict),
    sizes=(3, 3, 4, 5),
    specification=SPECIFICATION,
    leader_invariants=False,
)
