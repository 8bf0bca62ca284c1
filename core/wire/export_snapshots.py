"""How a node tells the snapshot of an export from that of a backup: by the beginning of its id.

Replicas store the id anyway, so they need no further state to keep room for backups.
"""

EXPORT_ID_PREFIX = b"export"

EXPORT_SNAPSHOTS_MAX = 2
"""Exports can stall for as long as their readers like, so they get only this many of a cluster's snapshots."""
