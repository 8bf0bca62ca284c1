"""Nodes that run for a local directory, a test or `ringhold dev`."""
