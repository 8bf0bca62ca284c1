"""The handlers of the pages, by subject. Each module has a table of its routes."""
