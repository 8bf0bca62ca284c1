"""Runs plans: asks the partitions, and merges their answers into pages."""
