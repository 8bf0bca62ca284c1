"""`ringhold shell`: runs many commands over one connection. See docs/reference/cli.md.

Start at session.py.
"""
