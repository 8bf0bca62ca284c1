"""Snapshot transfers: copy all rows of a group to a replica that needs more than the log still contains.

Start at source.py for the sender, and at installer.py for the receiver. Whether a replica gets a snapshot is decided
elsewhere: state/raft/ says when it needs one, and control/rebalance/snapshot_advice.py when one is merely quicker.

The *consistent snapshots* of backups are something else: see control/backups/.
"""
