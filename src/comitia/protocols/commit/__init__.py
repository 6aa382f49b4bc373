"""Atomic commitment: all parts of a transaction commit, or none.

Sources: Jim Gray, "Notes on Data Base Operating Systems", 1978 (two-phase commit); Dale Skeen,
"Nonblocking Commit Protocols", 1981 (three-phase commit); Jim Gray and Leslie Lamport, "Consensus
on Transaction Commit", 2006 (Paxos Commit); C. Mohan, Bruce Lindsay, Ron Obermarck, "Transaction
Management in the R* Distributed Database Management System", 1986 (presumed abort).  The package
`consus` has transactions across data centres.

**Left out**  In three-phase commit, the election of a new coordinator (here each node decides by
its own timeout); Paxos Commit's optimisation of bundled messages.

**Differs** A prepared resource manager of two-phase commit asks for the outcome repeatedly, and a
transaction manager that has restarted answers.  `Transactions` implements presumed abort: it counts
the acknowledgements of commits in memory, and asks for them again after a restart.
"""

from comitia.kernel import Codec, Node, NodeId, Protocol
from comitia.protocols.commit import messages, models
from comitia.protocols.commit.consus import CONSUS
from comitia.protocols.commit.invariants import Consistency
from comitia.protocols.commit.specification import SPECIFICATIONS
from comitia.protocols.commit.status_view import LOOK, transactions_view, view
from comitia.protocols.commit.transactions import Transactions
from comitia.protocols.commit.two_phase import ResourceManager, TransactionManager


def make(id: NodeId, voters: tuple[NodeId, ...]) -> Node:
    """Return a node of two-phase commit: the transaction manager if `id` is the highest of
    `voters`, otherwise a resource manager.
    """
    manager = max(voters)
    if id == manager:
        return TransactionManager(id, tuple(voter for voter in voters if voter != manager))
    return ResourceManager(id, manager)


PROTOCOL = Protocol(
    name="commit",
    source='Jim Gray and Leslie Lamport, "Consensus on Transaction Commit", 2006',
    codec=Codec(
        "commit",
        1,
        (
            messages.Prepare,
            messages.Prepared,
            messages.Refused,
            messages.PreCommit,
            messages.PreCommitted,
            messages.Commit,
            messages.Abort,
            messages.Inquire,
            messages.Phase1a,
            messages.Phase1b,
            messages.Phase2a,
            messages.Phase2b,
            *CONSUS.codec.messages,
        ),
    ),
    make=make,
    invariants=(Consistency,),
    view=view,
    appearance=LOOK,
    models=(
        models.two_phase,
        models.two_phase_blocks,
        models.three_phase_splits,
        models.paxos_commit,
        models.paxos_commit_quorums_that_miss,
        *CONSUS.models,
    ),
    specification=(*SPECIFICATIONS, *CONSUS.specifications),
    leader_invariants=False,
)

TRANSACTIONS = Protocol(
    name="transactions",
    source='Jim Gray and Leslie Lamport, "Consensus on Transaction Commit", 2006',
    codec=Codec("transactions", 2, (messages.Of, messages.Over)),
    make=Transactions,
    invariants=(),
    view=transactions_view,
    leader_invariants=False,
)

__all__ = ["CONSUS", "PROTOCOL", "TRANSACTIONS", "make"]
