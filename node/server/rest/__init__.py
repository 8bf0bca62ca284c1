"""The data API over HTTP: each request is translated, and then runs as a gRPC call. See docs/reference/rest.md."""
