"""The package commands."""
