"""A WSGI application whose client is connected, and has a watch, when it is imported."""

import os

from ringhold import Client

KEY = f"web/{os.getpid()}"
client = Client(timeout=60)
client.set(KEY, "0")
settings = client.watch(f"{KEY}/settings")


def application(_, start_response):
    """Counts requests under a lock, for which the others wait with a watch."""
    with client.lock(f"{KEY}/lock", ttl=60):
        number = int(client.get(KEY).value) + 1
        client.set(KEY, str(number))
    start_response("200 OK", [])
    return [str(number).encode()]
