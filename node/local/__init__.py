"""Runs nodes on this machine: for `Client.local` (start with __main__.py), and for tests and `dev` (children.py)."""
