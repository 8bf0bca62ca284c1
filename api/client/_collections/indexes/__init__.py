"""The indexes that a model declares, and which of them may serve a query. Start at definitions.py."""
