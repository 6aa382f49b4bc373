"""The Paxos lab: Lamport, Paxos Made Simple, 2001, section 2."""
