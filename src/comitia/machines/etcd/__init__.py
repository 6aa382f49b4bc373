"""The etcd v3 state machine: keys with their history, leases and users.

`machine.py` lists the commands.  Replies are protobuf messages, which the front end passes on.
"""
