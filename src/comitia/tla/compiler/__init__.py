"""Compiles the expressions and actions of TLA+ to Python code."""
