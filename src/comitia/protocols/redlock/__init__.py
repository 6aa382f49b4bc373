"""Redlock: the page "Distributed Locks with Redis" of Redis' documentation, Salvatore Sanfilippo,
2014; analysed by Martin Kleppmann, "How to do distributed locking", 2016, who asks for fencing
tokens.

A client holds a lock when a majority of independent masters have granted it, each for a limited
time.  The models here make no assumption about time, which may pass or stand still on any node, as
for a paused program or a jumping clock.  The guarantees that remain are those of tokens
(`models.py`).

`comitia.coordination.backends.redlock` speaks this protocol with real masters: `master.py` shows
what its scripts do there, `client.py` what the program itself does, and `resource.py` is whatever
the lock guards.

**Left out**: extending a lock; the drift of clocks, since no clock is trusted here.

**Differs**: a client that has a majority fetches a token in a second round, which the page does
not have.  With `one_round` it uses the number that each master counts while it locks, and that
is not enough.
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
    """Return a node: the last of `voters` is the resource, the two before it clients,
    the rest masters.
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
    look=LOOK,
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
