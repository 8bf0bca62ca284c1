"""How many bytes of index entries fit into the headers of an answer, so that it reaches its caller."""

import math

from aiohttp import HttpVersion11, web

from ....api.limits import KIB

PROXY_BYTES_MAX = 3 * KIB
"""nginx answers 502 if the headers exceed 4 KiB. The other headers take up to 1 KiB."""
FETCH_BYTES_MAX = 15 * KIB
"""`fetch` of Node.js fails above 16 KiB."""

PROXY_HEADERS = ("Via", "Forwarded", "X-Forwarded-For", "X-Forwarded-Proto", "X-Real-IP")


def index_bytes_max(request: web.BaseRequest, wanted: bool | None) -> float:
    """`wanted` is the parameter index_headers. Without it, a caller with no known limit gets all entries."""
    if wanted is not None:
        return math.inf if wanted else 0
    # nginx adds no header by default, but it speaks HTTP/1.0.
    if request.version < HttpVersion11 or any(name in request.headers for name in PROXY_HEADERS):
        return PROXY_BYTES_MAX
    return FETCH_BYTES_MAX if "Sec-Fetch-Mode" in request.headers else math.inf
