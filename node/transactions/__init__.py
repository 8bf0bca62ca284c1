"""Transactions: their requests, and the two-phase commit of those over partitions or with unique values."""
