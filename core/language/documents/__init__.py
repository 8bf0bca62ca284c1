"""JSON: how records are written as JSON, and how JSON records are patched and compared."""
