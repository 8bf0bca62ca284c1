"""Deletes or patches the records that a range, an index or a filter selects, page by page. Start at bulk_change.py."""
