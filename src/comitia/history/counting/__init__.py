"""Checkers for sets, counters and bank accounts, whose reads show the total of earlier updates."""
