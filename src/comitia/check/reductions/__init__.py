"""Reductions of the state space; each gives the verdict of the full search."""
