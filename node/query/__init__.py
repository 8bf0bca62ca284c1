"""Index queries, scans and counts: asks all partitions, and merges their answers into pages."""
