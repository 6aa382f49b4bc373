"""Model servers, and the simulator and the model checker that run the planner against them."""
