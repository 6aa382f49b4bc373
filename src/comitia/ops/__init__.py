"""Libraries for operating a cluster: bootstrap, membership, backup, rescue and migration.

They print nothing.  They raise `OperationError`, and report progress through callbacks.
"""
