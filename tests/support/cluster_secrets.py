"""The secret of the clusters in tests, and what uses it."""

from collections.abc import Iterable

from aiohttp import web

from ringhold.gossip.authentication import RequestReceiver, RequestSender
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.gossip.http import ClusterGuard, HttpGossipTransport, ReportRefusal, routes
from ringhold.gossip.ports import RequestHandler
from ringhold.node.base.tls.node_tls import NodeTls
from ringhold.node.cluster.peers.authentication import Authenticator

SECRET = b"a secret of 32 or more random bytes as text"
OTHER_SECRET = SECRET[::-1]


def ignore_refusal(address: str, reason: str) -> None:
    """For tests that do not look at refusals."""


def authenticator(
    *secrets: bytes, report_refusal: ReportRefusal = ignore_refusal, tls: NodeTls | None = None
) -> Authenticator:
    """For streams. With SECRET unless others are given."""
    return Authenticator(cluster_secrets=ClusterSecrets(secrets or [SECRET]), report_refusal=report_refusal, tls=tls)


def gossip_transport(guard: ClusterGuard, *secrets: bytes) -> HttpGossipTransport:
    """With SECRET unless others are given."""
    return HttpGossipTransport(guard=guard, sender=RequestSender(ClusterSecrets(secrets or [SECRET])))


def gossip_routes(
    answer: RequestHandler,
    names: Iterable[str],
    guard: ClusterGuard,
    *secrets: bytes,
    report_refusal: ReportRefusal = ignore_refusal,
) -> list[web.RouteDef]:
    """With SECRET unless others are given."""
    receiver = RequestReceiver(ClusterSecrets(secrets or [SECRET]))
    return routes(answer, names, guard=guard, receiver=receiver, report_refusal=report_refusal)
