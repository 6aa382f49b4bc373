"""The standard and community modules of TLA+, implemented in Python."""
