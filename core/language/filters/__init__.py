"""Filters on the fields of JSON records, in MongoDB's notation. See docs/reference/query-language.md."""
