"""Data that is larger than the cache, on an emulated slow disk."""
