"""The feature level that each feature needs. `FEATURE_LEVEL` in topology.py is the highest one of this release.

See "Feature levels" in docs/internals/cluster.md.
"""

# Level 2

SELECTION_LEVEL = 2
"""Queries select by the fields of a declared index."""
SHARES_LEVEL = 2
"""All nodes answer with partial results, and accept the page tokens that clients make."""
OWNER_LEVEL = 2
"""The commands of clients have an owner."""
INDEXES_LEVEL = 2
"""Declared indexes, and the permission to create them."""
TRANSACTIONS_LEVEL = 2
"""Transactions over partitions."""
BACKUPS_LEVEL = 2
"""Consistent snapshots, restoring, and the permission to make backups."""
ROLE_LIMITS_LEVEL = 2
"""Roles limit the requests and the written bytes of their users."""
DIVIDED_ENTRIES_LEVEL = 2
"""Applying may pause within an entry of the log."""

# Level 3

LATEST_RULES_LEVEL = 3
"""All nodes know the rules 2 of indexes."""
FILTERS_LEVEL = 3
"""Every leader evaluates filters."""
EDITS_LEVEL = 3
"""A patch may have edits."""
PROCESSES_LEVEL = 3
"""Nodes accept one certificate for all processes of a machine."""
CHECKED_GRANTS_LEVEL = 3
"""A decision lists the unique entries that its parts gain, and the home rejects it unless each has a grant."""
UNSTORED_REPORTS_LEVEL = 3
"""A part is stored without its report, so followers do not try its branches."""
CONTINUOUS_BACKUPS_LEVEL = 3
"""Journals, restore points, and the modes of a frozen cluster and a standby."""
FAILED_INDEXES_LEVEL = 3
"""The catalog tells all partitions that an index has failed in one of them, so it refuses no record."""
REBUILDS_LEVEL = 3
"""The catalog may have the successor of an index beside it."""
LOOKUPS_LEVEL = 3
"""The catalog says which unique indexes have all their claims, and leaders answer lookups through them."""
DIVIDED_RANGES_LEVEL = 3
"""A range delete may pause between its records."""
POSTPONED_ROWS_LEVEL = 3
"""A replica may write index rows after their records. Earlier releases could not continue from its snapshot."""
ENDED_SESSIONS_LEVEL = 3
"""The access rules list the sessions of the console that have ended."""
QUOTAS_LEVEL = 3
"""The topology has the quotas of prefixes."""
HEALING_LEVEL = 3
"""The cluster replaces the replicas of a dead node by itself."""

# Level 4

WALKS_LEVEL = 4
"""Every gateway can continue a walk that a client has begun, and a count."""
NAMED_ZONES_LEVEL = 4
"""All nodes read the transitions of a named time zone."""
VALUES_LEVEL = 4
"""The patches and indexes of all nodes read paths and operands as filters do."""
ANCHOR_WANTED_LEVEL = 4
"""Every gateway answers a request that asks for an anchor."""
SORT_LEVEL = 4
"""Every leader can sort, and every gateway heeds an offset."""
READ_TOKENS_LEVEL = 4
"""A query returns a read token, which a transaction compares."""
QUERY_ACTIONS_LEVEL = 4
"""`patch_first`, and the delete of a query."""
QUERY_SHARES_LEVEL = 4
"""All nodes answer `Queries/Query` with partial results."""
JOINT_CONFIGURATIONS_LEVEL = 4
"""A group changes several voters at once."""
WITNESSES_LEVEL = 4
"""Journals note the consistent snapshots between their restore points, which proves that both are of one history."""
SLOTS_LEVEL = 4
"""Named slots, a standby whose records expire only with those of its source, and modes that a recovery has set."""
SURVEYS_LEVEL = 4
"""Partitions note the fields of indexes in which a record has several values."""
BUILD_USERS_LEVEL = 4
"""The catalog says who has started a build."""
UNIONS_LEVEL = 4
"""Leaders read the indexes of the branches of an `$or` together, more ranges than RANGES_MAX, and long filters."""

# Level 5
COVERED_COUNTS_LEVEL = 5
"""Partitions note the indexes with entries from nested arrays. A count in any other index may skip the records."""
INDEXED_SORTS_LEVEL = 5
"""Leaders sort with the help of an index that lacks the records without a value."""

LARGE_TRANSACTIONS_LEVEL = 5
"""A transaction may have more operations than a command of a batch."""
REREAD_VALIDATION_LEVEL = 5
"""Reads report whether a deleted version may return, so clients can validate a transaction by reading again."""
PRECISE_CONFLICTS_LEVEL = 5
"""A prepared write conflicts with a transaction's index query only if it affects the examined ranges."""
DESCENDING_LEVEL = 5
"""Indexes can have descending fields."""
LAG_REPORTS_LEVEL = 5
"""A node that supports this level reports its lag, whatever the level of its cluster."""
PYTHON_PATTERNS_LEVEL = 5
"""Every leader reads a compiled pattern as Python does."""
LARGE_STEPS_LEVEL = 5
"""All replicas apply the steps of index builds and drops fast enough for larger ones."""
EMPTY_BUILDS_LEVEL = 5
"""An index build counts the records that get no entry."""
CLOCK_READINGS_LEVEL = 5
"""An idle group with TTLs passes its log time on in heartbeats and votes, and does not log it."""
CHECKED_BATCH_IDS_LEVEL = 5
"""Every gateway rejects all of a batch's writes to a partition if the batch's id is already in use there."""

# Level 6

SCAN_COUNTS_LEVEL = 6
"""A count that scans with a filter runs as an aggregate: leaders respect its key range, and gateways read its token."""
GAPLESS_INDEXES_LEVEL = 6
"""Partitions track which new indexes have every record that matches `$ne: null`, and leaders check that for counts."""
CROSS_SHARD_QUERIES_LEVEL = 6
"""Leaders validate a transaction's queries across shards, and replicas recognize its parts."""
REPLICA_COMPARISON_LEVEL = 6
"""Every node computes the digests with which scrubs compare replicas."""

# Level 7

FINDS_ANCHOR_LEVEL = 7
"""Replicas find the anchor of a request that has only an id, while they apply its command."""

# Level 8

OUTCOME_SWEEPS_LEVEL = 8
"""Leaders propose sweeps, which enlarge a partition's table of outcomes and delete its expired rows."""

# Level 9

CLOCK_PERIODS_LEVEL = 9
"""Every leader can group an aggregate by the hour or the minute."""
HISTORY_SETTINGS_LEVEL = 9
"""The topology has the time and the size of the change history, leaders log them, and changes have their time."""

BULK_CLAIMS_LEVEL = 9
"""A unique index is built in two passes: its entries first, and then their claims in bulk."""
PURGE_LEVEL = 9
"""Every node answers the requests of a purge, and replicas apply its command."""
