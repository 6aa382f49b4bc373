"""The connections between nodes: addresses, handshakes, frames, reports and snapshot transfers."""
