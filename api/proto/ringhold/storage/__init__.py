"""The stored messages, by version."""
