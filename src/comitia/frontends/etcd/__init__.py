"""The front door for etcd's clients: gRPC and JSON on one port (docs/etcd.md).

`listener.py` is the port, and `connection.py` a client, which speaks HTTP/2 (`http2.py`) or
HTTP/1.1 (`http1.py`).  `grpc.py` and `json_gateway.py` turn its requests into calls (`call.py`),
which `dispatch.py` hands to the machine or to the module of their service.
"""
