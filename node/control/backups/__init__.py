"""The node's side of backups: consistent snapshots, journals and restores. See docs/internals/backup.md.

Start at service.py. api/backup/ is the client's side, which writes and reads the files.
"""
