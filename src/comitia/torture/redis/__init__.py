"""The Redis workload's mixes of modelled and of random commands."""
