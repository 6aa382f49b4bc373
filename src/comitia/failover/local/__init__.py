"""Servers and controllers on this machine, for `comitia mysql up`, the torture and the tests."""
