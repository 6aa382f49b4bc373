"""Runs a protocol's node in a real process, with a disk, a network and an admin interface."""
