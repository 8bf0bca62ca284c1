"""The package queries."""
