"""Service by replicas of which some may lie: a reply counts when f + 1 of them have given the same
one.

`messages.py` defines the messages between clients and replicas, `replica_service.py` the replica's
part, `gateway.py` the client's part, a backend for front doors; `replica_links.py` runs it behind
a Redis port, and `client.py` inside a program.
"""

from comitia.bft.gateway import Gateway
from comitia.bft.replica_service import ReplicaService, is_authorized

__all__ = ["Gateway", "ReplicaService", "is_authorized"]
