"""Limits the requests that a node takes, and the memory that they hold (P12, P13)."""
