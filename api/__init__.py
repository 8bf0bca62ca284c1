"""The client side. Applications use `client`, `bulk`, `backup`, `errors`, `limits` and `proto`, never `_internal`."""
