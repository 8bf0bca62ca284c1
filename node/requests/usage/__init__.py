"""Counts the records under a tree of prefixes, for `ringhold du`.

No partition can choose the largest prefixes, because each holds only a part of every prefix. The gateway therefore
reads all partitions in key order (counting.py, tree.py). statemachine/sizes.py defines the size of a record.

Quotas use the same sizes, but counting again every second would take a core. Instead, each replica keeps a usage
counter for each quota (replication/usage_counters.py). During its initial read it adds only the changes before its
position, and after a snapshot transfer it starts again. Every batch stores a counter with the checksum of its group's
state, even if none has changed, which proves after a restart that the counters are current
(own_records/saved_usage.py).

Every node sums the counters of all leaders (admin/quota_sums.py). A partition keeps its last figure while it has no
leader or is still reading. Leaders enforce the quotas for writes (statemachine/quotas.py) and for index builds
(indexes/build_quotas.py). The quotas are stored in the topology. Without any, none of this runs.
"""
