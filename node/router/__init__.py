"""Takes each operation to the leader of its group, and retries it until the deadline."""
