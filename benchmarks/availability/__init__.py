"""Measures what clients notice when a node dies or joins."""
