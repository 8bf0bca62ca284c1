"""What keys, documents, filters, indexes and aggregates mean. See docs/reference/query-language.md.

These rules decide what an index stores, so a change can need a new version of the rules (indexes/) or a feature level.
"""
