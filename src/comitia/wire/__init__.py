"""The wire and file formats of Redis, ZooKeeper, etcd, SQL and CouchDB, without sockets."""
