"""Linearizability checkers for queues, stacks and priority queues."""
