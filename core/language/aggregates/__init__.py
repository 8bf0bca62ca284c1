"""Aggregates: their definition, how leaders compute partial results, and how those are merged.

Start at aggregations.py. accumulation.py is the leader's part, and merging.py combines the partial results.
"""
