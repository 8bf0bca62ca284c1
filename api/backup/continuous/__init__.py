"""Continuous backups: their points, the archiver that writes them, and the standby that applies them."""
