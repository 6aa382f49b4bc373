"""Builds a new cluster from the data directories of one that has lost its majority."""
