"""Backends for frameworks. Each is a thin layer over the public client, and needs the extra of its name."""
