"""The etcd workload: `clients` record a history, and `history_check` verifies it."""
