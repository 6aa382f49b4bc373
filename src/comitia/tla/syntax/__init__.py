"""From the text of a module to a checked syntax tree with resolved names."""
