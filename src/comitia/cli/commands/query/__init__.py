"""Subcommands that read and write a cluster's data."""
