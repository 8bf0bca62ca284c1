"""The package access."""
