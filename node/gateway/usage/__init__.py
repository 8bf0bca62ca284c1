"""Counts the records under a tree of prefixes, for `ringhold du`. See docs/internals/usage.md."""
