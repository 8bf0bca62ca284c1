"""Nodes that run as child processes of an application, a test or `ringhold dev`."""
