"""Raft for all groups of a node: the write loop, applying entries, heartbeats, and the replicas of the node.

Start at write_loop.py, which explains how a write becomes durable. A command enters at proposals.py, and applier.py
applies it. replication.py builds the parts. The rules of Raft itself are in state/raft/.

The chores that a leader does for its own groups are here too, with their loop in chores.py. So is what slows other
background work down while it delays clients: pacer.py sets the rate, and throttle.py keeps to it.
"""
