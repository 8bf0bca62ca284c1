"""Snapshot transfers: copy all rows of a group to a replica that needs more than the log still contains."""
