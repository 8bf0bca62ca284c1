"""Times jobs that work on many records, such as index builds, bulk writes and backups."""
