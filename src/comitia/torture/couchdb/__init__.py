"""The CouchDB workload's mixes of modelled and of random requests."""
