"""Subcommands that benchmark, simulate and check."""
