"""File formats, concurrent calls and checkpoints of `import` and `export`. See docs/guide/import-and-export.md."""
