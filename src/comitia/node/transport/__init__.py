"""The connections between nodes: addresses, handshakes, frames and snapshot transfers."""
