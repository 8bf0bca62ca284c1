"""Converts the data directories of a stopped cluster from storage format 1. Only `ringhold upgrade` imports it."""
