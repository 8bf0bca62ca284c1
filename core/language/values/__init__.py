"""What a path names and how values compare, for all features. See docs/reference/query-language.md."""
