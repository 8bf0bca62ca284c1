"""Reads the pages, counts and aggregates of a partition from its rows (pure). See docs/internals/query-execution.md.

Start at queries.py. requests/query/leader/ calls these modules.
"""
