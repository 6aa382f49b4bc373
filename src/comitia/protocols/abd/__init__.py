"""ABD: an atomic register over quorums, without consensus; any member reads and writes.

Source: Hagit Attiya, Amotz Bar-Noy, Danny Dolev, "Sharing Memory Robustly in Message-Passing
Systems", 1995: the emulation of a register by majorities, where a read writes back what it returns.
Several writers as in Nancy Lynch and Alex Shvartsman, "Robust emulation of shared memory using
dynamic quorum-acknowledged broadcasts", 1997: a write first asks for the latest timestamp, and
timestamps are (counter, writer).

ABD guarantees linearizable reads and writes whichever messages are lost or late, and it always
serves a client that reaches a quorum.  It cannot read, modify and write in one step: that
takes consensus.

**Left out**  Bounded timestamps; change of membership.  A value that was deleted leaves its
timestamp behind.

**Differs** Quorums are those of any `QuorumSystem`: phase 1 takes read quorums, phase 2 write
quorums.  Members crash and recover, so their copies are on disk, and so is the highest counter that
a writer has used: a writer that forgot it could give two values the same timestamp.  A member
batches the queued requests for a key into one run of the two phases.
"""

from comitia.kernel import Codec, Protocol
from comitia.kernel import uniformity as rules
from comitia.protocols.abd import messages, models
from comitia.protocols.abd.invariants import OneValueATimestamp
from comitia.protocols.abd.node import Abd
from comitia.protocols.abd.specification import SPECIFICATION
from comitia.protocols.abd.status_view import LOOK, view

PROTOCOL = Protocol(
    name="abd",
    source='Attiya, Bar-Noy, Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995',
    codec=Codec("abd", 1, (messages.Query, messages.Held, messages.Store, messages.Stored)),
    make=Abd,
    invariants=(OneValueATimestamp,),
    view=view,
    appearance=LOOK,
    make_request=lambda token, verb, key, value: (
        messages.ReadRegister(token, key.encode())
        if verb == "read"
        else messages.WriteRegister(token, key.encode(), value if verb == "write" else None)
    ),
    verbs=("read", "write", "delete"),
    # Any answer to a repeated Query will do, although the register may change between them.
    repetition_key=lambda message: message.number if isinstance(message, messages.Held) else None,
    stress={"retry_ms": ((100, 200), (200, 400))},
    mixed={"retry_ms": ((100, 200), (200, 400), (400, 800))},
    models=(models.writers,),
    specification=SPECIFICATION,
    uniformity={
        "system": rules.QUORUM_SYSTEM,
        "retry_ms": rules.RETRY,
    },
)
