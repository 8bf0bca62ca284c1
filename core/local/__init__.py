"""The application's side of a local directory. See docs/internals/architecture.md, "Local directories"."""
