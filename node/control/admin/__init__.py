"""Answers operators: status and health (start with status.py), activity, access rules, quotas and scrubs."""
