"""The calls of collections, for asyncio. `make client` writes _blocking/ from them. Start at collection.py."""
