"""Keeps the names of released versions working.

`aliases` lists them.  `finder` resolves modules and their top-level names; `members` resolves
methods, attributes and keyword arguments.  `stored_names` keeps the class names that replicated
objects store, and `service_members` has forwarders for the exported classes of servers.
"""
