"""The project's own clients, one for each protocol that a node serves."""
