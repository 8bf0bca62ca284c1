"""The part of both clients that decides and does no I/O: calls, retries, routing, and the wire format."""
