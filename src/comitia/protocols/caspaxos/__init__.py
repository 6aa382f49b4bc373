"""CASPaxos: one register per key, which any member can rewrite; a replicated state machine
without a log.

Source: Denis Rystsov, "CASPaxos: Replicated State Machines without logs", 2018: sections 2.2 (the
protocol, the one-round-trip optimisation, flexible quorums), 2.3 (change of membership), 3.1
(deletion).  Leaderless: every member is proposer, acceptor and collector, so that only the clients
of a failed member notice its loss.

**Left out** WAN object stealing (section 2.4); learners; adding or removing more than one member
in one change.

**Differs** Every state carries, for each proposer, the ballot of that proposer's last change that
the state includes.  So a proposer that tries again after a conflict sees whether an earlier try
took effect, and each change is applied once.  The paper leaves that to the client's change
function.  Changes of one key that wait at one proposer are applied together and accepted as one
state.  An acceptor does not erase a tombstone while it has promised a greater ballot for the key,
because it must not forget that promise.  A proposer that learns of a deletion not only drops its
cache, but also restarts phase 1 for that key.  A cluster with an even number of members rewrites
every key before it *shrinks*, not only before it grows.  The members agree on the next
configuration in a register.  The proposers' age counters (section 3.1) also serve to fence off a
removed member that is still running.
"""

from comitia.kernel import Codec, Protocol
from comitia.kernel import uniformity as rules
from comitia.protocols.caspaxos import messages, models
from comitia.protocols.caspaxos.invariants import Chain, OneConfigurationAVersion, OneStateABallot
from comitia.protocols.caspaxos.node import CasPaxos
from comitia.protocols.caspaxos.specification import SPECIFICATION
from comitia.protocols.caspaxos.status_view import LOOK, view

PROTOCOL = Protocol(
    name="caspaxos",
    source='Denis Rystsov, "CASPaxos: Replicated State Machines without logs", 2018',
    codec=Codec(
        "caspaxos",
        1,
        (
            messages.Prepare,
            messages.Promised,
            messages.Accept,
            messages.Accepted,
            messages.Conflict,
            messages.Invalidate,
            messages.Invalidated,
            messages.RefuseYounger,
            messages.AgesKept,
            messages.Erase,
            messages.Erased,
            messages.Fence,
            messages.Join,
            messages.Configure,
            messages.ListKeys,
            messages.Keys,
            messages.Done,
        ),
    ),
    make=CasPaxos,
    invariants=(Chain, OneStateABallot, OneConfigurationAVersion),
    view=view,
    appearance=LOOK,
    make_request=lambda token, verb, key, value: messages.Change(
        token, key.encode(), {"read": b"", "write": b"=" + value, "delete": b"-"}[verb]
    ),
    verbs=("read", "write", "delete"),
    stress={
        "collect_ms": ((20, 50), (100, 200)),
        "retry_ms": ((150, 300), (500, 1_000)),
        "one_round_trip": (True, False),
    },
    mixed={
        "backoff_ms": ((1, 20), (5, 60)),
        "step_ms": ((150, 300), (500, 1_000)),
    },
    models=(models.append, models.one_round_trip, models.quorums_that_miss),
    specification=SPECIFICATION,
    uniformity={
        "system": rules.QUORUM_SYSTEM,
        "transition": rules.Equal(
            "A request would have another meaning at each proposer.",
            "The program supplies this function, and operators cannot set it.",
        ),
        "retry_ms": rules.RETRY,
        "backoff_ms": rules.RETRY,
        "collect_ms": rules.Free(
            "Acknowledgements make it safe to erase a tombstone; this delay does not."
        ),
        "step_ms": rules.RETRY,
        "one_round_trip": rules.Free("Acceptors serve proposers of both kinds."),
    },
)
