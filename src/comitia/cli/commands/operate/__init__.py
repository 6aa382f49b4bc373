"""Subcommands that inspect, change, back up and repair a cluster."""
