"""The default engine, on SQLite through sqlitedict."""
