"""The package leader."""
