"""Checks a specification: its state space, temporal properties, coverage and refinement."""
