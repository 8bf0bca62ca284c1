"""The protocol between nodes, by version."""
