"""The ZooKeeper front end; its state machine is `comitia.machines.zookeeper`.

| file | job |
|---|---|
| `background.py` | does what every member must do, even without a port |
| `listener.py` | accepts clients, and turns changes of the tree into watch events |
| `connection.py` | serves one client, and keeps its replies and events in order |
| `client_session.py` | holds a client's session and identities |
| `local_requests.py` | answers the requests that need no log entry |
| `auth.py` | checks passwords and SASL, and decides who may import a tree |
| `watches.py` | holds the watches of this member's clients, which are not replicated |
| `missed_events.py` | finds the events that a client missed while it was disconnected |
| `quota.py` | refuses the writes that would make a full tree grow |
| `session_renewal.py` | keeps the sessions of this member's clients alive |
| `ensemble_config.py` | keeps the list of members in `/zookeeper/config` up to date |
| `four_letter_words.py` | answers `ruok`, `mntr` and the other four-letter words |
| `monitoring.py` | samples nodes and locks for operators |
"""
