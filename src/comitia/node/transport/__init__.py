"""The communication between nodes: their identities, their addresses, and their connections."""
