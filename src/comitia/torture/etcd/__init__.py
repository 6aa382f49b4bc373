"""Clients of the etcd front door: `gateway` speaks JSON, `clients` ask, `ledger` judges."""
