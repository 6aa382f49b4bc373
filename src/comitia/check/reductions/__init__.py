"""Reductions of the state space; each preserves the verdict of the full search."""
