"""The data API over HTTP: each request is translated for the dispatcher. See docs/reference/rest.md."""
