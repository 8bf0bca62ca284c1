"""The consensus of one group, as a pure library: compare it with etcd-io/raft."""
