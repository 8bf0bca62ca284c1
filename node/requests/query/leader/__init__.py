"""The leader's side of a query: reads, filters and sorts the partitions of this node. Start at local_query.py."""
