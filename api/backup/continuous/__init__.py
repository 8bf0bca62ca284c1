"""Continuous backups: their restore points, the archiver that writes them, and the standby that applies them.

A *restore point* is a state of the cluster that can be restored, stored as the records that have changed since the one
before it. Names in the code shorten it to `point`. A *standby* is a second cluster that applies each restore point.

Start at following.py for the archiver, at keeping.py for a standby, and at promoting.py for a failover.
restore_points.py defines the files, and timeline.py says what can be restored from them. See docs/internals/backup.md.
"""
