"""Keeps the names of released versions working.

`aliases` lists them.  `finder` resolves modules and their top-level names; `members` resolves
methods, attributes and keyword arguments.
"""
