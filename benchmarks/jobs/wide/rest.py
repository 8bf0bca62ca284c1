"""One HTTP client for the REST interfaces of all systems."""

import json
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Any

from ...harness.errors import BenchmarkFailed


def call(connection: HTTPConnection, method: str, path: str, body: object = None) -> Any:
    """Send and receive JSON over a connection that stays open. Raises BenchmarkFailed."""
    connection.request(method, path, None if body is None else json.dumps(body).encode())
    with connection.getresponse() as response:
        content = response.read()
    if response.status >= HTTPStatus.BAD_REQUEST:
        raise BenchmarkFailed(f"{method} {path} has failed with {response.status}: {content[:200]!r}")
    return json.loads(content)
