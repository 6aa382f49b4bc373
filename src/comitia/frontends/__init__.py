"""The front ends that speak the protocols of Redis, etcd and ZooKeeper; `registry` lists them."""
