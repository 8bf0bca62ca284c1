"""Translates filters, orders and aggregates on objects into those on stored records. Start at selections.py."""
