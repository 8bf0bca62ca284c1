"""Stops a node: signals, decommission before a stop, and what a stop means in Kubernetes. Start with shutdown.py."""
