"""Viewstamped Replication Revisited: Barbara Liskov, James Cowling, MIT-CSAIL-TR-2012-021, 2012.

Covered: section 4 (normal operation, view changes, recovery), 5 (checkpoints, state transfer,
efficient view changes), 6.3 (reads at the primary), 7 (reconfiguration with warm-up), and transfer
of the primary's role on request.

Read `messages.py`, `state.py` and `viewstamped.py`, then the sections in order:
`normal_operation.py`, `view_change.py`, `recovery.py`, `compaction.py`, `state_transfer.py`,
`reads.py`, `membership.py`, `leadership_transfer.py`.  `section.py` lists the methods by which they
call each other.

Readers who know Raft will notice three differences.  The number of a view determines its primary,
so there is no election, only a change of view.  The log carries no terms: the view in which a log
was last normal (`last_normal_view`) decides which of two logs is right.  And a new primary takes
over the best log instead of overwriting others with its own.

**Left out**: witnesses and batching by the protocol (sections 6.1 and 6.2; the runtime batches),
the client-table (it is part of the replicated state machine, for all protocols), application-level
state transfer by Merkle trees (section 5.1; the runtime streams whole checkpoints).

**Differs**: the state is on disk by default, and the view always is (see `recovery.py` for why the
paper's diskless recovery is wrong); state transfer drops no op before it has the replacement (see
`state_transfer.py`: the paper loses committed ops there); committed ops are transferred
independently of views; replicas join no view change while they hear their primary, on which leases
rest; a primary that restarts begins the next view, because it sends PREPAREs before they are on its
disk; a replaced replica goes on answering until its operator stops it.
"""

from comitia.kernel import Codec, NodeId, Protocol
from comitia.protocols.viewstamped.invariants import INVARIANTS
from comitia.protocols.viewstamped.messages import MESSAGES, repetition_key
from comitia.protocols.viewstamped.models import (
    crashes,
    dropping_transfer,
    forgotten_log,
    views,
)
from comitia.protocols.viewstamped.options import UNIFORMITY, Options
from comitia.protocols.viewstamped.specification import SPECIFICATION
from comitia.protocols.viewstamped.status_view import LOOK, view
from comitia.protocols.viewstamped.viewstamped import InMemoryReplica, ViewstampedReplica


def make(id: NodeId, voters: tuple[NodeId, ...], **options: object) -> ViewstampedReplica:
    """Return a fresh replica; `options` are those of `Options`.

    Raises TypeError for an unknown option, ValueError for options that do not go together.
    """
    chosen = Options(**options)  # type: ignore[arg-type]
    replica = ViewstampedReplica if chosen.log == "disk" else InMemoryReplica
    return replica(id, voters, chosen)


PROTOCOL = Protocol(
    name="viewstamped",
    source="Barbara Liskov, James Cowling: Viewstamped Replication Revisited (2012)",
    codec=Codec("viewstamped", 1, MESSAGES),
    make=make,
    invariants=INVARIANTS,
    view=view,
    appearance=LOOK,
    models=(views, crashes, dropping_transfer, forgotten_log),
    failure_timers=frozenset({"silence", "view-change", "transfer"}),
    repetition_key=repetition_key,
    retry_timers=frozenset({"transfer"}),
    stress={
        "trailing_ops": (0, 1, 10, 4096),
        "max_message_bytes": (1, 20, 1 << 20),
        "max_uncommitted": (2, 4096),
        "reads": ("lease", "index"),
    },
    mixed={
        # The smallest allowance for drift covers the simulator's 4 % of the longest timeout.
        "view_change_timeout_ms": (300, 300, 700),
        "commit_ms": (0, 0, 60),
        "clock_drift_ms": (30, 30, 100),
        "trailing_bytes": (100, 8 << 20, 8 << 20),
        "max_uncommitted_bytes": (50, 16 << 20, 16 << 20),
    },
    specification=SPECIFICATION,
    uniformity=UNIFORMITY,
    leader_invariants=False,
)

__all__ = ["PROTOCOL", "InMemoryReplica", "Options", "ViewstampedReplica", "make"]
