"""The package watch."""
