"""The consensus of one group, as a pure library: compare it with etcd-io/raft.

Start at replica.py. cluster/replication/ does the I/O for it.

A leader offers a snapshot instead of entries if `Replica._lacks_entries_for` says so, usually because its log no longer
has them. retention.py decides how much of the log it keeps, and catch_up.py only how fast it sends old entries.
control/rebalance/snapshot_advice.py also advises a snapshot where that is quicker than the log.
"""
