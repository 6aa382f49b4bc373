"""Inter-process calls of a replicated object, over a Unix socket.

One process of a program runs the cluster member, and the other processes send it their calls.
"""
