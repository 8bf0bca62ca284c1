"""A small Kubernetes API server over HTTP, in its own thread. It knows StatefulSets and permissions.

`arguments` and `environment` make real nodes use it. A test can scale the StatefulSet.
"""

import asyncio
import json
import ssl
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeAlias

from aiohttp import web
from support.certificates import Certificates

NAMESPACE = "store"
NAMESPACE_PATH = f"/api/v1/namespaces/{NAMESPACE}"
TOKEN = "a.token.of-a-service_account"
START_TIMEOUT_S = 60.0

Failure: TypeAlias = Callable[[web.Request], Awaitable[web.StreamResponse]]


def status(number: int) -> Failure:
    """Answers with an HTTP status, in the format of the API server."""

    async def answer(_: web.Request) -> web.StreamResponse:
        return web.json_response({"kind": "Status", "code": number}, status=number)

    return answer


def body(content: bytes) -> Failure:
    """Answers with the given content."""

    async def answer(_: web.Request) -> web.StreamResponse:
        return web.Response(body=content, content_type="application/json")

    return answer


async def no_answer(request: web.Request) -> web.StreamResponse:
    """Never answers, so the caller times out."""
    await asyncio.Event().wait()
    raise AssertionError(request)


async def connection_reset(request: web.Request) -> web.StreamResponse:
    """Closes the connection in the middle of the response."""
    response = web.StreamResponse(headers={"Content-Length": "1000"})
    await response.prepare(request)
    await response.write(b'{"kind": "Stat')
    assert request.transport is not None
    request.transport.abort()
    return response


async def redirect(_: web.Request) -> web.StreamResponse:
    """Redirects to another server, which must not get the token."""
    raise web.HTTPFound("http://127.0.0.1:1/stolen")


@dataclass
class FakeKubernetes:
    """The server's state, which a test may change at any time. `account` is the folder of the pod's service account."""

    account: Path
    url: str = ""
    token: str = TOKEN
    sets: dict[str, dict[str, Any]] = field(default_factory=dict)
    permitted: set[str] = field(default_factory=set)
    failures: list[Failure] = field(default_factory=list)
    """The next requests fail in these ways, in this order."""
    permanent_failure: Failure | None = None
    """If set, all requests fail in this way."""
    paths: list[str] = field(default_factory=list)
    """The paths of all requests."""
    endpoints: dict[str, list[dict[str, str]]] = field(default_factory=dict)
    """Those of each Service."""
    namespace: dict[str, str] | None = field(default_factory=lambda: {"name": NAMESPACE})
    """Its metadata; None if the account may not read it."""

    def scale(self, replicas: int, name: str = "ringhold", *, start: int | None = None) -> None:
        """Set the replicas of a StatefulSet, as `kubectl scale` does. The account may read a new set."""
        known = self.sets.setdefault(name, {"metadata": {"namespace": NAMESPACE, "name": name}, "spec": {}})
        known["spec"]["replicas"] = replicas
        if start is not None:
            known["spec"]["ordinals"] = {"start": start}
        known["metadata"]["resourceVersion"] = str(int(known["metadata"].get("resourceVersion", 0)) + 1)
        self.permitted.add(name)

    def delete(self, name: str = "ringhold") -> None:
        """Mark a StatefulSet as being deleted, as `kubectl delete --cascade=foreground` does first."""
        self.sets[name]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"

    def rotate_token(self, token: str) -> None:
        """Replace the token in the pod, and reject the old one."""
        (self.account / "token").write_text(token)
        self.token = token

    @property
    def arguments(self) -> list[str]:
        """The options of a node that uses this server."""
        return ["--on-sigterm", "kubernetes"]

    @property
    def variables(self) -> dict[str, str]:
        """The environment of a node that uses this server."""
        return {"RINGHOLD_KUBERNETES_API": self.url, "RINGHOLD_KUBERNETES_ACCOUNT": str(self.account)}

    async def answer(self, request: web.Request) -> web.StreamResponse:
        self.paths.append(request.path)
        if self.failures:
            return await self.failures.pop(0)(request)
        if self.permanent_failure is not None:
            return await self.permanent_failure(request)
        if request.headers.get("Authorization") != f"Bearer {self.token}":
            return await status(401)(request)
        if request.path == NAMESPACE_PATH:
            return web.json_response({"metadata": self.namespace}) if self.namespace else await status(403)(request)
        if request.path.endswith("/endpointslices"):
            service = request.query["labelSelector"].removeprefix("kubernetes.io/service-name=")
            return web.json_response({"items": [{"endpoints": self.endpoints.get(service)}]})
        namespace, name = request.match_info["namespace"], request.match_info["name"]
        allowed = "PATCH" if request.path.endswith("/scale") else "GET"
        if request.method != allowed or namespace != NAMESPACE or name not in self.permitted:
            return await status(403)(request)
        if name not in self.sets:
            return await status(404)(request)
        if request.method == "PATCH":
            patch = await request.json()
            if patch["metadata"]["resourceVersion"] != self.sets[name]["metadata"]["resourceVersion"]:
                return await status(409)(request)
            self.scale(patch["spec"]["replicas"], name)
        return web.Response(
            body=json.dumps({"kind": "StatefulSet", "apiVersion": "apps/v1", **self.sets[name]}).encode(),
            content_type="application/json",
        )


@contextmanager
def fake_kubernetes(account: Path, certificates: Certificates | None = None) -> Iterator[FakeKubernetes]:
    """Run the server during the block, over TLS if there are certificates."""
    account.mkdir(parents=True)
    (account / "namespace").write_text(NAMESPACE)
    (account / "token").write_text(TOKEN + "\n")
    if certificates:
        (account / "ca.crt").write_bytes(certificates.authority.read_bytes())
    fake = FakeKubernetes(account)
    loop, started, ended = asyncio.new_event_loop(), threading.Event(), asyncio.Event()
    thread = threading.Thread(target=lambda: loop.run_until_complete(serve(fake, certificates, started, ended)))
    thread.start()
    try:
        assert started.wait(START_TIMEOUT_S), "the fake API server has not started"
        yield fake
    finally:
        loop.call_soon_threadsafe(ended.set)
        thread.join()
        loop.close()


async def serve(
    fake: FakeKubernetes, certificates: Certificates | None, started: threading.Event, ended: asyncio.Event
) -> None:
    app = web.Application()
    app.router.add_route("*", "/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}", fake.answer)
    app.router.add_route("*", "/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}/scale", fake.answer)
    app.router.add_get(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices", fake.answer)
    app.router.add_get(NAMESPACE_PATH, fake.answer)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1, handler_cancellation=True)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls(certificates) if certificates else None)
    await site.start()
    port = runner.addresses[0][1]
    fake.url = f"{'https' if certificates else 'http'}://127.0.0.1:{port}"
    started.set()
    await ended.wait()
    await runner.cleanup()


def tls(certificates: Certificates) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificates.server, certificates.server_key)
    return context
