"""The front door for ZooKeeper's clients; its machine is `comitia.machines.zookeeper`.

| file | holds |
|---|---|
| `door.py` | the port, and the changes of the tree on their way to the clients |
| `connection.py` | one client: its session, and the order of its replies and events |
| `requests.py` | the requests that this member answers by itself |
| `logins.py` | passwords, SASL, and the identities that they give a client |
| `imports.py` | who may import a tree |
| `watches.py` | the watches of this member's clients, of which the log knows nothing |
| `missed.py` | the events that a client missed while it had no connection |
| `quota.py` | refuses the writes that would make a full tree grow |
| `renewals.py` | keeps the sessions of this member's clients alive |
| `ensemble.py` | keeps the list of members in `/zookeeper/config` up to date |
| `words.py` | the words of four letters, for operators and exporters |
"""
