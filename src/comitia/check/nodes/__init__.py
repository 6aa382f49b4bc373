"""The state space of a protocol's nodes: their local states, inboxes, clients and invariants."""
