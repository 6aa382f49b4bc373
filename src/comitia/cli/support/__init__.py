"""Options, prompts and output that several subcommands share."""
