"""Aggregates: what they ask for, how leaders add records up, and how their parts are merged."""
