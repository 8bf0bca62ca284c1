"""The data directory of a node: its identity, its engine, and the free space.

Start at directory.py. verification.py checks the engine at each start, and disk_space.py watches the device.
"""
