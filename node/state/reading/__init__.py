"""Reads the pages, counts and aggregates of a partition from its rows (pure). See docs/internals/query-execution.md."""
