"""The interface for operators: status, metrics, changes, and the data of a cluster."""
