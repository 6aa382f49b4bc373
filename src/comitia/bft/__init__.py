"""Serves clients from a PBFT cluster, in which up to f replicas may be Byzantine.

A client accepts a reply once f + 1 replicas have sent the same one.  `gateway.py` is this client
logic, as a backend for front ends, and `replica_links.py` connects it to the network.
`replica_service.py` is the replica's side, and `messages.py` defines what the two exchange.
`client.py` embeds a gateway in a Python program; `comitia.frontends.bft_redis_gateway` runs one
behind a Redis listener.  `objects/` runs a class of the user on the replicas.  `receipts.py` proves
a reply to a third party.
"""

from comitia.bft.client import BftClient, CommandFailed
from comitia.bft.gateway import Gateway
from comitia.bft.objects.connection import call_with_receipt, connect
from comitia.bft.receipts import InvalidReceipt, NoReceipt, Receipt, verify_receipt
from comitia.bft.replica_service import ReplicaService, is_authorized
from comitia.embedded.determinism import acting_as

__all__ = [
    "BftClient",
    "CommandFailed",
    "Gateway",
    "InvalidReceipt",
    "NoReceipt",
    "Receipt",
    "ReplicaService",
    "acting_as",
    "call_with_receipt",
    "connect",
    "is_authorized",
    "verify_receipt",
]
