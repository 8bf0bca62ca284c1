"""The side of clients. Programs use `client`, `bulk`, `backup`, `errors`, `limits` and `proto`, never `_internal`."""
