"""Replays a failing run from its recorded inputs, and shrinks it to a short counterexample."""
