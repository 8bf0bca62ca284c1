"""The instants that backups read, and restoring. See docs/internals/backup.md."""
