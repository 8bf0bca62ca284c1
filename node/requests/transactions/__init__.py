"""Transactions: their requests, and the two-phase commit of those over partitions or with unique values.

Start at coordinator.py. Plain writes, such as a Set, use only mutations.py and submitter.py unless they need claims.
"""
