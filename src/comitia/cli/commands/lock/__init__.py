"""Subcommands that run a program under a lock."""
