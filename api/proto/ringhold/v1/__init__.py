"""The generated stubs of the public API."""
