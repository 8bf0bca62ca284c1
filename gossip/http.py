"""Gossip over HTTP: the server routes, the client, and the check that both sides belong to the same cluster.

Addresses are reused, for example by Kubernetes pods, and two clusters must never merge. So the server checks the
headers of each request, and the client those of each answer, before it reads the body. Each side parses a body only
after the other has proved that it knows the cluster secret. See docs/internals/network.md, "Gossip on the wire".

aiohttp must be at least 3.14.4 because of CVE-2026-128131.
"""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from aiohttp import (
    ClientConnectorError,
    ClientError,
    ClientOSError,
    ClientResponse,
    ClientSession,
    ClientTimeout,
    DummyCookieJar,
    ServerDisconnectedError,
    StreamReader,
    TCPConnector,
    web,
)

from .authentication import (
    AUTHENTICATION_HEADER,
    ReceivedRequest,
    RequestReceiver,
    RequestSender,
    SentRequest,
    Signature,
)
from .cluster_secrets import NotAuthenticated
from .config import BODY_BYTES_MAX
from .core.wire import WireError
from .http_failures import foreign_answer_failure, request_failure, timeout_failure
from .ports import GossipRequestFailed, OtherCluster, RequestHandler

PATH_PREFIX = "/gossip/v1/"
NAME_HEADER = "Ringhold-Cluster"
ID_HEADER = "Ringhold-Cluster-Id"

CLIENT_KEEPALIVE_S = 30.0
SERVER_KEEPALIVE_S = 75.0
"""The keepalive of the server's AppRunner. It exceeds the client's, so the server never closes a connection in use."""

BODY_TIMEOUT_S = 5.0
"""The timeout for receiving the body of a request."""

CONNECTIONS_MAX = 128
CONNECTIONS_PER_PEER_MAX = 8

CHALLENGES_MAX = 3
"""How often a request is signed again because the receiver has a new challenge. Several processes may share one
address."""

_CHUNK_BYTES = 64 * 1024

ReportRefusal: TypeAlias = Callable[[str, str], None]
"""Called with the address of a caller without the cluster secret, and the reason."""


@dataclass(frozen=True, slots=True)
class GossipRefusal:
    """The HTTP status and the reason with which a message is refused."""

    status: int
    text: str


class ClusterGuard:
    """Refuses messages of other clusters, by their headers."""

    def __init__(self, name: str, cluster_id: str = "") -> None:
        """`cluster_id` is empty while it is unknown. An unknown id matches every id."""
        self._name = name
        self._cluster_id = cluster_id

    def join(self, cluster_id: str) -> None:
        self._cluster_id = cluster_id

    def headers(self) -> dict[str, str]:
        """The headers of every request and every answer."""
        named = {NAME_HEADER: self._name}
        return {**named, ID_HEADER: self._cluster_id} if self._cluster_id else named

    def refusal(self, headers: Mapping[str, str]) -> GossipRefusal | None:
        """Why a message with these headers is refused. None if it is accepted."""
        name = headers.get(NAME_HEADER)
        if not name:
            return GossipRefusal(400, f"the header {NAME_HEADER} is missing")
        if name != self._name:
            return GossipRefusal(403, f"this node is in the cluster {self._name!r}, not in {name!r}")
        ours, theirs = self._cluster_id, headers.get(ID_HEADER, "")
        if ours and theirs and ours != theirs:
            shown = theirs.encode("unicode_escape").decode()  # a header may have any bytes
            return GossipRefusal(
                403, f"this node is in the cluster {self._name!r} with id {ours}, not in the one with id {shown}"
            )
        return None


def routes(
    answer: RequestHandler,
    names: Iterable[str],
    *,
    guard: ClusterGuard,
    receiver: RequestReceiver,
    report_refusal: ReportRefusal,
    observe_ip: Callable[[str], None] = lambda _: None,
    observe_own_ip: Callable[[str], None] = lambda _: None,
) -> list[web.RouteDef]:
    """The routes for the node's web.Application. `names` are gossip's ROUTES, and others that `answer` handles.

    For each authenticated request that is no repetition, `observe_ip` gets the IP address of its source, and
    `observe_own_ip` the local one if the caller has dialled just that, which it has not through a NAT.
    """

    def handler(route: str) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def handle(request: web.Request) -> web.StreamResponse:
            refusal = guard.refusal(request.headers) or _check_body_headers(request)
            if refusal is not None:
                return _refusal_response(refusal, guard)
            try:
                received, body = await _receive(request, route, receiver)
                if received.is_current and (local := request.get_extra_info("sockname")):
                    if request.headers.get("Host") in (f"{local[0]}:{local[1]}", f"[{local[0]}]:{local[1]}"):
                        observe_own_ip(local[0])
                    observe_ip(request.remote or "")
                answered = await answer(route, body) if received.is_current else b""
            except NotAuthenticated as error:
                report_refusal(request.remote or "", str(error))
                return _refusal_response(GossipRefusal(401, f"the request is not authenticated: {error}"), guard)
            except _BodyTooLargeError:
                return _refusal_response(_body_too_large(), guard)
            except WireError as error:
                return _refusal_response(GossipRefusal(400, str(error)), guard)
            except TimeoutError:
                text = f"the body did not arrive within {BODY_TIMEOUT_S} s"
                return _refusal_response(GossipRefusal(408, text), guard)
            status = 200 if received.is_current else 401  # a signed 401 gives the sender the current challenge
            headers = {**guard.headers(), AUTHENTICATION_HEADER: received.sign(status, answered)}
            return web.Response(status=status, body=answered, content_type="application/json", headers=headers)

        return handle

    return [web.post(PATH_PREFIX + name, handler(name)) for name in names]


async def _receive(request: web.Request, route: str, receiver: RequestReceiver) -> tuple[ReceivedRequest, bytes]:
    """The request and its body. Raises NotAuthenticated; before it reads the body if there is no signature."""
    signature = Signature.parse(request.headers.get(AUTHENTICATION_HEADER, ""))
    async with asyncio.timeout(BODY_TIMEOUT_S):
        body = await _read_limited(request.content, BODY_BYTES_MAX)
    return receiver.check(signature, route, body), body


def _check_body_headers(request: web.Request) -> GossipRefusal | None:
    if "Content-Encoding" in request.headers:
        return GossipRefusal(415, "a body with Content-Encoding is not accepted")
    if request.content_length is not None and request.content_length > BODY_BYTES_MAX:
        return _body_too_large()
    return None


def _body_too_large() -> GossipRefusal:
    return GossipRefusal(413, f"a body has at most {BODY_BYTES_MAX} bytes")


def _refusal_response(refusal: GossipRefusal, guard: ClusterGuard) -> web.Response:
    response = web.Response(status=refusal.status, text=refusal.text + "\n", headers=guard.headers())
    response.force_close()
    return response


class _BodyTooLargeError(Exception):
    """More bytes arrived than the body may have."""


async def _read_limited(content: StreamReader, bytes_max: int) -> bytes:
    body = bytearray()
    async for chunk in content.iter_chunked(_CHUNK_BYTES):
        body += chunk
        if len(body) > bytes_max:
            raise _BodyTooLargeError
    return bytes(body)


@dataclass(frozen=True, slots=True)
class HttpTls:
    """The TLS of requests to other nodes. Their certificates must have the `server_name`."""

    context: ssl.SSLContext
    server_name: str

    @property
    def options(self) -> Mapping[str, Any]:
        """Options for aiohttp's requests."""
        return {"ssl": self.context, "server_hostname": self.server_name}


class HttpGossipTransport:
    """The transport over HTTP, or over HTTPS with `tls`. Connections stay open between probes."""

    def __init__(self, *, guard: ClusterGuard, sender: RequestSender, tls: HttpTls | None = None) -> None:
        self._guard = guard
        self._sender = sender
        self._scheme, self._tls_options = ("https", tls.options) if tls else ("http", {})
        self._session: ClientSession | None = None

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()

    async def request(
        self, address: str, route: str, body: bytes, timeout_s: float, *, answer_bytes_max: int = BODY_BYTES_MAX
    ) -> bytes:
        try:
            async with asyncio.timeout(timeout_s):
                return await self._send_authenticated(address, route, body, answer_bytes_max)
        except TimeoutError as error:
            raise timeout_failure(address, timeout_s) from error
        except (ClientError, OSError, ValueError) as error:
            raise request_failure(address, error, has_tls=self._scheme == "https") from error

    async def _send_authenticated(self, address: str, route: str, body: bytes, answer_bytes_max: int) -> bytes:
        """Signs the request again while the receiver has another challenge than this node knows."""
        for _ in range(1 + CHALLENGES_MAX):
            answer = await self._send_with_retry(address, route, body, answer_bytes_max)
            if answer is not None:
                return answer
        raise GossipRequestFailed(f"{address} has changed its challenge {CHALLENGES_MAX} times")

    async def _send_with_retry(self, address: str, route: str, body: bytes, answer_bytes_max: int) -> bytes | None:
        """Repeats a request if the peer has closed an idle connection. All requests are idempotent."""
        try:
            return await self._send(address, route, body, answer_bytes_max)
        except ClientConnectorError:
            raise
        except ServerDisconnectedError, ClientOSError:
            return await self._send(address, route, body, answer_bytes_max)

    async def _send(self, address: str, route: str, body: bytes, answer_bytes_max: int) -> bytes | None:
        """The body of the answer. None if the request must be signed again."""
        if self._session is None:  # created at the first use, because it needs a running event loop
            self._session = ClientSession(
                connector=TCPConnector(
                    limit=CONNECTIONS_MAX,
                    limit_per_host=CONNECTIONS_PER_PEER_MAX,
                    keepalive_timeout=CLIENT_KEEPALIVE_S,
                    ttl_dns_cache=1,  # by default a name keeps its old address for 10 s
                ),
                cookie_jar=DummyCookieJar(),
                auto_decompress=False,
                timeout=ClientTimeout(total=None),
            )
        url, sent = f"{self._scheme}://{address}{PATH_PREFIX}{route}", self._sender.sign(address, route, body)
        headers = {**self._guard.headers(), AUTHENTICATION_HEADER: str(sent.signature)}
        async with self._session.post(
            url, data=body, headers=headers, allow_redirects=False, **self._tls_options
        ) as response:
            return await self._read_answer(response, sent, answer_bytes_max)

    async def _read_answer(self, response: ClientResponse, sent: SentRequest, bytes_max: int) -> bytes | None:
        if NAME_HEADER not in response.headers:
            raise foreign_answer_failure(sent.address, response.status)
        refusal = self._guard.refusal(response.headers)
        if refusal is not None:
            raise OtherCluster(f"{sent.address} answers for another cluster: {refusal.text}")
        if "Content-Encoding" in response.headers:
            raise GossipRequestFailed(f"{sent.address} sent an encoded body")
        try:
            body = await _read_limited(response.content, bytes_max)
        except _BodyTooLargeError as error:
            raise GossipRequestFailed(f"{sent.address} sent more than {bytes_max} bytes") from error
        if response.status not in (200, 401):
            raise GossipRequestFailed(f"{sent.address} refused: {response.status} {body[:500]!r}")
        try:
            signature = Signature.parse(response.headers.get(AUTHENTICATION_HEADER, ""))
            self._sender.check_answer(sent, signature, response.status, body)
        except NotAuthenticated as error:
            if response.status == 401:
                raise OtherCluster(f"{sent.address} does not accept the cluster secret of this node") from error
            raise OtherCluster(f"the answer of {sent.address} is not authenticated: {error}") from error
        return body if response.status == 200 else None
