"""The client for asyncio. `make client` writes the blocking client from it: see scripts/client.py.

Start at client.py. A call goes through sender.py to connections.py, which does the I/O that _core/calls.py asks for.
"""
