"""The state of etcd, version 3: keys with their history, leases and users.

`machine.py` lists the commands.  Replies are protobuf messages, which the front door passes on.
"""
