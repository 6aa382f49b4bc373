"""Helpers for the process and the operating system: logging, memory, signals, ports, forks,
fsync.
"""
