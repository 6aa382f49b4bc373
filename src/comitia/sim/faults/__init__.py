"""The faults that the simulator injects, and the schedule that a seed gives them."""
