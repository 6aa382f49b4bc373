"""The SQL workload's mixes of modelled and of random statements."""
