"""Reads all stored data and verifies it, so that damage is repaired before the data is needed.

Start at scrubber.py. comparison.py compares the replicas of different nodes.
"""
