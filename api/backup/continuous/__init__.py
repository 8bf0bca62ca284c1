"""Continuous backups: their points, the follower that writes them, and the standby that applies them."""
