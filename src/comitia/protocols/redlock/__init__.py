"""Redlock: the page "Distributed Locks with Redis" of Redis' documentation, Salvatore Sanfilippo,
2014; analysed by Martin Kleppmann, "How to do distributed locking", 2016, who asks for fencing
tokens.

A client holds a lock when a majority of independent masters have granted it, each for a limited
time.  The models here make no assumption about time: a program may be paused, and a clock may jump.
Only the guarantees of fencing tokens then remain (`models.py`).

`comitia.coordination.backends.redlock` runs this protocol against real Redis servers.  Here
`master.py` models that backend's server-side scripts, `client.py` its client side, and
`resource.py` whatever the lock guards.

**Left out**: extending a lock; the drift of clocks, since no clock is trusted here.

**Differs**: a client that has locked a majority fetches a fencing token in a second round trip,
which Redis' description lacks.  With `one_round` the client takes the token from the masters'
answers to the lock request instead, which is unsafe: two clients may get the same token.
"""

from comitia.kernel import Codec, Node, NodeId, Protocol
from comitia.protocols.redlock import models
from comitia.protocols.redlock.client import Client
from comitia.protocols.redlock.invariants import Fenced, TokensGrow
from comitia.protocols.redlock.master import Master
from comitia.protocols.redlock.messages import MESSAGES
from comitia.protocols.redlock.resource import Resource
from comitia.protocols.redlock.specification import SPECIFICATION
from comitia.protocols.redlock.status_view import LOOK, view


def make(id: NodeId, voters: tuple[NodeId, ...]) -> Node:
    """Return the Redlock node `id`, whose role follows from its position in `voters`.  The last id
    is the guarded resource, the two before it are the clients, and all others are Redis masters.
    """
    *masters, one, other, resource = voters
    if len(masters) < 3:
        raise ValueError("three masters, two clients and a resource are six at least")
    if id == resource:
        return Resource(id)
    return Client(id, tuple(masters), resource) if id in (one, other) else Master(id)


PROTOCOL = Protocol(
    name="redlock",
    source='Salvatore Sanfilippo, "Distributed Locks with Redis", 2014',
    codec=Codec("redlock", 1, MESSAGES),
    make=make,
    invariants=(TokensGrow, Fenced),
    view=view,
    sizes=(6, 6, 8),
    appearance=LOOK,
    models=(
        models.no_time_passes,
        models.fenced,
        models.pause,
        models.clock_jump,
        models.forgetful_master,
        models.one_round,
        models.no_token,
    ),
    specification=SPECIFICATION,
)

__all__ = ["PROTOCOL", "make"]
