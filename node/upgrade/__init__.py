"""Converts the data folders of a stopped cluster from storage format 1. Only `ringhold upgrade` imports it."""
