"""Turns requests into plans: which index and ranges to read, on which partitions, and how to sort."""
