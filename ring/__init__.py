"""Determines where data is stored: hashing, placement, topology. No I/O, no asyncio, no clock, no randomness.

Start at topology.py. hashing.py maps a key to its partition, and placement.py a partition to its nodes. The topology
also has the users and roles (access.py) and the feature level (feature_levels.py).
"""
