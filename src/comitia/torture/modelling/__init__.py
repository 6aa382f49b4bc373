"""Checks every reply of a service against a sequential model, while faults strike.

A *namespace* is a part of the service, such as a subtree, with one writer and a reader at every
member.  One writer means one order of writes, so the check needs no search, and a model is an
ordinary class.  `namespace` has the rules, `expectations` what a model returns, and `clients` the
writers and readers.
"""
