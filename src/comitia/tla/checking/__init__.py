"""Model checking of a specification: its state space, temporal properties and refinement."""
