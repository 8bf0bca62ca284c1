"""The package views."""
