"""Formats results as a table, as JSON and as plain text. Imported only when there is a result to print."""
