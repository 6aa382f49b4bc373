"""Connections to real servers, and the statements that observe and change them."""
