"""The TLA+ front end: tokens, parser, semantic checks, name resolution and configuration files."""
