"""Aggregates: their definition, how leaders compute partial results, and how those are merged."""
