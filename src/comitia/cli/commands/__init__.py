"""The subcommands, one module each, grouped by task as in `comitia --help`."""
