"""Keeps the names of released versions working: `aliases` lists them, `finder` resolves them."""
