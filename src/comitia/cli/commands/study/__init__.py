"""Subcommands for learning: the explorer, and the analysis of quorum systems."""
