"""The feature level that each feature needs. `FEATURE_LEVEL` in topology.py is the highest one of this release.

See "Feature levels" in docs/internals/cluster.md.
"""

# Level 10

BORROWED_READINGS_LEVEL = 10
"""Every gateway can continue a call whose filter reads numbers and zones as an index declares them."""
SCALAR_FIELDS_LEVEL = 10
"""Replicas note the fields of new indexes in which no record has had an array or NaN."""
TOKEN_ENVELOPES_LEVEL = 10
"""Every gateway opens the envelope of a page token, and accepts a token that ignores the order of values in `$in`."""
WORDS_LEVEL = 10
"""Every node knows the operator `$words`, and derives the entries of an index with `:words`."""
CONDITIONAL_PATCHES_LEVEL = 10
"""A patch of one key takes a filter as its condition."""
DOWNTIME_LEVEL = 10
"""Replicas keep histories, journals and consistent snapshots longer by the time for which a sole node was stopped."""
LARGE_ENTRY_HISTORY_LEVEL = 10
"""A history may exceed its limit by the changes of one large entry."""
NAME_REUSE_LEVEL = 10
"""An index can be declared while the entries of a dropped one with the same name are still being removed."""
PLAIN_TEXT_LEVEL = 10
"""Every node can read a stored name or description with characters that its Python does not know."""
JUDGMENTS_LEVEL = 10
"""A transaction takes a comparison that the client has judged, and runs neither branch if that is outdated."""
