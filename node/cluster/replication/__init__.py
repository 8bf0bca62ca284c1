"""Raft for all groups of a node: the write loop, applying entries, heartbeats, and the replicas of the node."""
