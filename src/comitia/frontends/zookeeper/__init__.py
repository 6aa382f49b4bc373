"""The front door for ZooKeeper's clients; its machine is `comitia.machines.zookeeper`.

| file | holds |
|---|---|
| `listener.py` | the port, and the changes of the tree on their way to the clients |
| `connection.py` | one client: its session, and the order of its replies and events |
| `local_requests.py` | the requests that this member answers by itself |
| `auth.py` | passwords, SASL, and the identities that they give a client |
| `import_requests.py` | who may import a tree |
| `watches.py` | the watches of this member's clients, of which the log knows nothing |
| `missed_events.py` | the events that a client missed while it had no connection |
| `quota.py` | refuses the writes that would make a full tree grow |
| `session_renewal.py` | keeps the sessions of this member's clients alive |
| `ensemble_config.py` | keeps the list of members in `/zookeeper/config` up to date |
| `four_letter_words.py` | the words of four letters, for operators and exporters |
"""
