"""Benchmarks of running clusters: the load generator, its drivers, and outage measurements."""
