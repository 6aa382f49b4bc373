"""The process and the operating system: logging, memory, signals, ports, forks and syncs."""
