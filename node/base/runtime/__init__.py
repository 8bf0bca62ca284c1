"""What every part of a node runs on: the clock, the event loop, supervised tasks, signals, events.

Start at supervisor.py for tasks, and at slices.py for a computation that must not block the event loop.
"""
