"""Turns a request into a plan: which index ranges to read, in which partitions and order. Start at planner.py."""
