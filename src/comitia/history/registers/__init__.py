"""Linearizability checkers for registers, and for logs and stores that reduce to registers."""
