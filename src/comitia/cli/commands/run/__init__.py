"""Subcommands that configure and start nodes."""
