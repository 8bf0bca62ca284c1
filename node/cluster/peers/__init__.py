"""Connections between nodes: requests and replies, Raft messages, heartbeats and snapshots.

Start at transport.py, the interface. exchange.py carries requests over it, and raft_exchange.py Raft messages.
"""
