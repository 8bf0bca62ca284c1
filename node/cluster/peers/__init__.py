"""Connections between nodes: requests and replies, Raft messages, heartbeats and snapshots."""
