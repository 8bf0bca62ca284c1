"""Collections of a program's classes, without I/O. See docs/internals/models.md."""
