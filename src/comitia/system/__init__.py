"""Helpers for the process and the operating system: clocks, random numbers, logging, memory,
signals, ports, threads, child processes and fsync; and the store on RocksDB.
"""
