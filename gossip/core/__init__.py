"""The membership protocol as a state machine: no I/O, no asyncio, no clock, no module-level randomness.

Start at membership.py. events.py lists what it takes and returns.
"""
