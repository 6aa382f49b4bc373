"""The front door for etcd's clients: gRPC and JSON on one port (docs/etcd.md).

`door.py` is the port, and `connection.py` a client.  `grpc.py` and `gateway.py` turn its bytes into
calls (`call.py`), which `services.py` hands to the machine or to the module of their service.
"""
