"""What every part of a node needs and that knows no data: the clock and tasks, certificates, memory, and how to stop.

It uses no other group of `node/`.
"""
