"""The lock workload's mixes of modelled and of random commands."""
