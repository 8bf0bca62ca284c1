"""The calls of collections, for asyncio. `make client` writes _blocking/ from them. Start at collection.py.

The options that overloads and several methods share are typed in ../options.py.
"""
