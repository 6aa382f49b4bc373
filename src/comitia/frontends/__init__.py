"""The front ends for clients of Redis, ZooKeeper, etcd, SQL and CouchDB; `registry` lists them."""
