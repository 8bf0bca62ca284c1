"""Changes the records that a range, an index or a filter selects."""
