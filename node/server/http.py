"""The HTTP port: gossip, bootstrap and Raft between nodes, health checks for orchestrators, metrics for Prometheus."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import TypeAlias

from aiohttp import web
from aiohttp.typedefs import Middleware
from google.protobuf.empty_pb2 import Empty
from prometheus_client import ProcessCollector

from ...api.errors import AccessDenied, Reason, Unavailable
from ...gossip.authentication import RequestReceiver
from ...gossip.cluster_secrets import ClusterSecrets
from ...gossip.core.wire import ROUTES
from ...gossip.http import PATH_PREFIX, ClusterGuard, routes
from ..base.runtime.clock import LoopClock
from ..base.tls.credentials import uris_in
from ..base.tls.node_tls import NodeTls
from ..base.tls.subject import Subject
from ..cluster.membership.feature_levels import PIN_ROUTE
from ..cluster.membership.formation import FORMATION_ROUTE, TOPOLOGY_ROUTE
from ..cluster.membership.gossip_refusal_log import GossipRefusalLog
from ..cluster.peers.learned_addresses import LearnedAddresses
from ..cluster.peers.peer_websocket import WEBSOCKET_PATH
from ..cluster.peers.unauthenticated_callers import UnauthenticatedCallers
from ..node import RunningNode
from .access.access_control import AccessControl
from .methods import METRICS
from .metrics.metric_families import CONTENT_TYPE
from .metrics.metrics import NodeCollector, collect_process
from .metrics.metrics_page import MetricsPage
from .rest.browsers import BrowserPolicy
from .rest.call import http_caller

Endpoint: TypeAlias = Callable[[web.Request], Awaitable[web.StreamResponse]]

HEALTH_PREFIX = "/health/"
HEALTH_METHODS = ("GET", "HEAD", "OPTIONS")
"""Most load balancers check with GET by default, but Azure Front Door uses HEAD, and HAProxy OPTIONS."""

CHALLENGE = {"WWW-Authenticate": "Bearer"}


@dataclass(frozen=True, slots=True)
class ClusterChecks:
    """What authenticates other nodes: the name and id of the cluster, its secrets and, with TLS, certificates."""

    guard: ClusterGuard
    secrets: ClusterSecrets
    refused_callers: UnauthenticatedCallers
    addresses: LearnedAddresses
    tls: NodeTls | None = None


def application(
    node: RunningNode,
    peer_route: web.RouteDef,
    checks: ClusterChecks,
    access: AccessControl,
    browsers: BrowserPolicy,
    collector: NodeCollector,
    others_waiting_for: Callable[[], str],
) -> web.Application:
    """Build the web application of a node. The REST API is not a part of it: see `serving_http`.

    `others_waiting_for` says why another process of the machine has not caught up: an orchestrator asks only one port.
    """
    middlewares = [log_refusals(node.membership.refusal_log)]
    if checks.tls is not None and checks.tls.client_auth:
        middlewares.append(require_certificates(checks.tls.cluster))
    app = web.Application(middlewares=middlewares)
    gossip_routes = routes(
        node.membership.handle_exchange,
        (*ROUTES, FORMATION_ROUTE, TOPOLOGY_ROUTE, PIN_ROUTE),
        guard=checks.guard,
        receiver=RequestReceiver(checks.secrets),
        report_refusal=checks.refused_callers.record,
        observe_ip=checks.addresses.observe,
        observe_own_ip=checks.addresses.observe_own,
    )
    app.add_routes([*gossip_routes, peer_route])
    add_health_route(app, "live", live)
    add_health_route(app, "ready", health_check("ready", node.reason_not_ready))
    caught_up = health_check("caught up", lambda: node.reason_not_caught_up() or others_waiting_for())
    add_health_route(app, "caught-up", caught_up)
    page = MetricsPage([collector.collect, partial(collect_process, ProcessCollector(registry=None))], LoopClock())
    app.router.add_get(METRICS.name, metrics(page, access, browsers))
    return app


def add_health_route(app: web.Application, name: str, check: Endpoint) -> None:
    for method in HEALTH_METHODS:
        app.router.add_route(method, f"{HEALTH_PREFIX}{name}", check)


def log_refusals(refusal_log: GossipRefusalLog) -> Middleware:
    """Log refused gossip requests and their senders. `UnauthenticatedCallers` logs the unauthenticated ones."""

    @web.middleware
    async def handle(request: web.Request, handler: Endpoint) -> web.StreamResponse:
        response = await handler(request)
        is_refused = response.status >= HTTPStatus.BAD_REQUEST and response.status != HTTPStatus.UNAUTHORIZED
        if is_refused and request.path.startswith(PATH_PREFIX):
            reason = response.text if isinstance(response, web.Response) else None
            refusal_log.request_refused(request.remote or "", request.path, reason or "")
        return response

    return handle


def require_certificates(cluster: str) -> Middleware:
    """Refuse callers without a certificate. Health checks need none, and only nodes can send what nodes send."""

    @web.middleware
    async def handle(request: web.Request, handler: Endpoint) -> web.StreamResponse:
        if request.path.startswith(HEALTH_PREFIX):
            return await handler(request)
        certificate = request.get_extra_info("peercert")
        if not certificate:
            return web.Response(status=401, text="this node accepts only clients with a certificate\n")
        subject = Subject.find(uris_in(certificate))
        is_node = subject is not None and (subject.cluster, subject.kind) == (cluster, "node")
        if not is_node and request.path.startswith((PATH_PREFIX, WEBSOCKET_PATH)):
            return web.Response(status=403, text=f"this is only for nodes of the cluster {cluster}\n")
        return await handler(request)

    return handle


async def live(_: web.Request) -> web.Response:
    """The process is running and its event loop responds."""
    return web.Response(text="live\n")


def health_check(state: str, reason_against: Callable[[], str]) -> Endpoint:
    async def check(_: web.Request) -> web.Response:
        if reason := reason_against():
            return web.Response(status=503, text=f"not {state}: {reason}\n")
        return web.Response(text=f"{state}\n")

    return check


def metrics(page: MetricsPage, access: AccessControl, browsers: BrowserPolicy) -> Endpoint:
    async def scrape(request: web.Request) -> web.Response:
        caller = http_caller(request, [(name.lower(), value) for name, value in request.headers.items()])
        try:
            browsers.check_host(request.headers.get("Host", ""))
            access.identify(METRICS, caller)
            access.authorize(METRICS, Empty(), caller)
        except (AccessDenied, Unavailable) as error:
            is_known = error.reason == Reason.PERMISSION_DENIED
            status = HTTPStatus.FORBIDDEN if is_known else HTTPStatus.UNAUTHORIZED
            return web.Response(status=status, text=f"{error}\n", headers={} if is_known else CHALLENGE)
        return web.Response(body=await page.text(), headers={"Content-Type": CONTENT_TYPE})

    return scrape
