"""`ringhold purge`: removes deleted, overwritten and expired values from all files. Start with coordinator.py."""
