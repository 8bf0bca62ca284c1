"""Serves a request: finds its route, checks who sends it, receives its body, and sends the answer.

The dispatcher applies the permissions, limits and metrics of the route's method. This module adds only what HTTP needs.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

import msgspec
from aiohttp import web

from ringhold.api.errors import CLUSTER_ID_KEY, Reason, RingholdError, error_for
from ringhold.api.limits import Limits, too_large
from ringhold.core.text.durations import parse_duration

from ..admission.unread_answers import SMALL_ANSWER_BYTES_MAX
from ..dispatcher import Dispatcher
from ..methods import METHODS, Method
from ..metrics.call_counters import NO_METHOD
from .browsers import PROTECTIVE_HEADERS, BrowserPolicy
from .call import JSON_TYPE, RestCall, Route
from .events import retry_response
from .parameters import CLUSTER_ID
from .parsing import ParameterParser
from .problems import malformed, problem_response

PREFIX = "/v1/"
CONSOLE_PREFIX = "/console/"

PREFLIGHT_S = 600
"""How long a browser may remember which requests are allowed."""


BODY_HEADERS = frozenset({"content-encoding", "content-range", "transfer-encoding"})


def check_whole_body(name: str, value: str) -> None:
    """Raises InvalidRequest if a header says that the body is not the value itself, which would be stored wrongly."""
    if name == "content-range":  # RFC 9110, section 14.5
        raise malformed("a part of a value can't be written: send the whole value, without Content-Range")
    if value.lower() not in ("identity", "chunked"):
        raise error_for(Reason.ENCODING_UNSUPPORTED, f"a body that is compressed by {name.title()} is not accepted")


@dataclass(frozen=True, slots=True)
class ServedRoute:
    route: Route
    parser: ParameterParser
    method: Method | None


def is_rest(path: str) -> bool:
    """Whether a path of the HTTP port belongs to this API, or to the console, which limits its bodies alike."""
    return path.startswith((PREFIX, CONSOLE_PREFIX)) or path in ("/", "/v1", "/console")


class RestApi:
    """Serves all REST routes. With `needs_certificate`, it refuses clients without one, as the gRPC port does."""

    def __init__(
        self,
        *,
        dispatcher: Dispatcher,
        cluster_id: Callable[[], str],
        limits: Limits,
        browsers: BrowserPolicy,
        needs_certificate: bool,
    ) -> None:
        from .routes import ROUTES  # see `RestOnDemand`

        self._dispatcher = dispatcher
        self._cluster_id = cluster_id
        self._limits = limits
        self._browsers = browsers
        self._needs_certificate = needs_certificate
        self._routes: dict[str, dict[str, ServedRoute]] = {}
        """By the path up to its parameter, and by the HTTP method."""
        for route in ROUTES:
            by_method = self._routes.setdefault(route.path.partition("{")[0], {})
            method = METHODS[f"{route.service}/{route.rpc}"] if route.rpc else None
            by_method[route.method] = ServedRoute(route, ParameterParser(route), method)
            if route.method == "GET":
                by_method["HEAD"] = by_method["GET"]  # RFC 9110, section 9.1

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer a request whose path `is_rest`."""
        call, method = RestCall(request=request, dispatcher=self._dispatcher, limits=self._limits), None
        response: web.StreamResponse
        try:
            self._check_headers(call)
            url = request.rel_url
            path = url.raw_path
            end = path.find("/", len(PREFIX)) + 1 or len(path)  # of "/v1/kv/" in "/v1/kv/KEY"
            served = self._routes.get(path[:end], {}).get(request.method)
            if served is None:
                return self._answer_without_route(call, path[:end])
            method = served.method
            given = served.parser.parse(path[end:], url.raw_query_string, call.request_headers)
            if given.timeout:
                call.timeout_s = min(parse_duration(given.timeout).total_seconds(), self._limits.deadline_max_s)
            if method is not None:
                call.admit(method)
                if request.body_exists:
                    call.body = await self._receive(call, served.route)
            answer = await served.route.handler(call, given)
            if isinstance(answer, web.StreamResponse):
                response = answer
            else:
                body = msgspec.json.encode(answer) + b"\n"
                response = web.Response(body=body, headers=call.headers, content_type=JSON_TYPE)
        except RingholdError as error:
            if not call.is_counted:
                self._dispatcher.counters.count_failure(method.name if method else NO_METHOD, error.reason)
            retry = retry_response(call, error) if method and method.kind == "watch" else None
            response = problem_response(error, call.headers) if retry is None else retry
            if not request.content.is_eof() or error.reason == Reason.DRAINING:
                response.force_close()  # the rest of the body may never come; a new connection may reach another node
            return response
        finally:
            call.release()
        size = response.content_length or 0
        if size > SMALL_ANSWER_BYTES_MAX and method:
            await call.send_counted(response, size)
        return response

    def _check_headers(self, call: RestCall) -> None:
        """Note the headers of the request, and those that each answer has. Raises RingholdError."""
        call.headers += PROTECTIVE_HEADERS
        if self._needs_certificate and not call.request.get_extra_info("peercert"):
            raise error_for(Reason.UNAUTHENTICATED, "this node accepts only clients with a certificate")
        size = 0
        for name, value in call.request.headers.items():
            lower = name.lower()
            size += len(name) + len(value)
            if lower == "host":
                self._browsers.check_host(value)
            elif lower == "origin":
                call.headers += self._browsers.check_origin(value)
            elif lower in BODY_HEADERS:
                check_whole_body(lower, value)
            elif lower == CLUSTER_ID_KEY and not value.isascii():
                raise malformed(f"the header {CLUSTER_ID} is not the id of a cluster")
            else:
                call.request_headers.append((lower, value))
        if size > self._limits.metadata_bytes_max:
            raise too_large(Reason.MESSAGE_TOO_LARGE, "the section of headers", size, self._limits.metadata_bytes_max)
        if cluster_id := self._cluster_id():
            call.headers.append((CLUSTER_ID, cluster_id))

    def _answer_without_route(self, call: RestCall, path: str) -> web.Response:
        """The answer to OPTIONS, which browsers send first. Raises RingholdError for other methods."""
        if path not in self._routes:
            raise error_for(Reason.UNIMPLEMENTED, "there is no such route; GET / lists all")
        allowed = ", ".join([*self._routes[path], "OPTIONS"])
        if call.request.method != "OPTIONS":
            raise error_for(Reason.METHOD_NOT_ALLOWED, f"this route takes only {allowed}", {"allow": allowed})
        call.headers.append(("Allow", allowed))
        if "Origin" in call.request.headers:
            call.headers += [
                ("Access-Control-Allow-Methods", allowed),
                ("Access-Control-Allow-Headers", "*, Authorization"),
                ("Access-Control-Max-Age", str(PREFLIGHT_S)),
            ]
        return web.Response(status=204, headers=call.headers)

    async def _receive(self, call: RestCall, route: Route) -> bytes:
        """The body, within the limit of its route. Raises RingholdError."""
        limits = self._limits
        if route.body is bytes:
            reason, what, bytes_max = Reason.VALUE_TOO_LARGE, "the value", limits.value_bytes_max
        elif route.body is None:
            reason, what, bytes_max = Reason.MESSAGE_MALFORMED, "this route takes no body, but this one", 0
        else:
            reason, what, bytes_max = Reason.MESSAGE_TOO_LARGE, "the body", limits.message_bytes_max
        return await call.receive(reason, what, bytes_max)


class RestOnDemand:
    """Loads the REST API at its first request. A local directory rarely gets one, and starts faster without it."""

    def __init__(self, load: Callable[[], RestApi]) -> None:
        self._load = load
        self._loading = asyncio.Lock()
        self._rest: RestApi | None = None

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        async with self._loading:
            if self._rest is None:  # the imports take far longer than the loop may be blocked (P8)
                self._rest = await asyncio.to_thread(self._load)
        return await self._rest.handle(request)
