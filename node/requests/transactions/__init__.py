"""Two-phase commit, for transactions over several partitions and for unique values. Start at coordinator.py."""
