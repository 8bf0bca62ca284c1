"""The client for asyncio. `make client` writes the blocking client from it: see scripts/client.py."""
