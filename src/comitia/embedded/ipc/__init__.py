"""Calls from other processes of a program to the process that runs its member."""
