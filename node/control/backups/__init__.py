"""The node's side of backups: consistent snapshots, journals and restores. See docs/internals/backup.md."""
