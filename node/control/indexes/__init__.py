"""Declared indexes: their catalog across the cluster, and their builds. See docs/internals/indexes.md."""
