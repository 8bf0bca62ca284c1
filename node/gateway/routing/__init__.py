"""The package routing."""
