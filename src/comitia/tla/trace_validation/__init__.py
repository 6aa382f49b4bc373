"""Checks that a specification allows the steps that a program has recorded."""
