"""Converts the data directories of a stopped cluster from storage format 1. Only `ringhold upgrade` imports it.

Start at planning.py. writing.py then writes the new files, and directories.py exchanges them for the old ones.
"""
