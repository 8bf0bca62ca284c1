"""The cache backend and the session backend for Django. See docs/guide/frameworks.md."""
