"""The wire and file formats of Redis, etcd and ZooKeeper: codecs only, without sockets."""
