"""Continuous backups: their restore points, the archiver that writes them, and the standby that applies them."""
