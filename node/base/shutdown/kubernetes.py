"""What a pod asks of the Kubernetes API server. manifests/base/service-account.yaml has the permissions.

The token and the certificates of the service account are read again for each request, because they are rotated.
"""

import asyncio
import json
import ssl
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from aiohttp import ClientError, ClientSession, ClientTimeout, DummyCookieJar, TCPConnector

from ringhold.core.host.files import read_at_most
from ringhold.core.wire.backoff import growing_pauses_s

from ..runtime.clock import Clock
from .policy import (
    MalformedAnswer,
    StatefulSet,
    StopAction,
    StopActionUnknown,
    decide_stop_action,
    parse_namespace_deletion,
    parse_pod_name,
    parse_stateful_set,
    parse_zones,
)

ATTEMPT_S_MAX = 3.0
FETCH_S_MAX = 8.0
"""Limit for all attempts at one request. A higher value delays the stop of a pod whose account has been deleted."""
PAUSE_S_MIN = 0.25
PAUSE_S_MAX = 2.0
ANSWER_BYTES_MAX = 4 * 1024**2
"""More than the largest object that etcd stores."""
TOKEN_BYTES_MAX = 64 * 1024


class ApiUnreachable(StopActionUnknown):
    """The API server did not answer, or answered with an error that may be temporary."""

    def __init__(self, message: str, *, is_outage: bool = True) -> None:
        super().__init__(message)
        self.is_outage = is_outage
        self.is_deletion = not is_outage


class ApiRefused(StopActionUnknown):
    """The API server refused the request. `status` is the HTTP status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.is_deletion = status == 404


class AccountUnreadable(StopActionUnknown):
    """A file of the service account is missing or can't be read."""


@dataclass(frozen=True, slots=True)
class ServiceAccount:
    """The files `token`, `ca.crt` and `namespace` that the kubelet creates in `directory`."""

    directory: Path

    def token(self) -> str:
        """The bearer token. Raises AccountUnreadable."""
        return self._read("token")

    def namespace(self) -> str:
        """The pod's namespace. Raises AccountUnreadable."""
        return self._read("namespace")

    def certificates(self) -> ssl.SSLContext:
        """A context that trusts only the API server's certificate authority. Raises AccountUnreadable.

        VERIFY_X509_STRICT, Python's default, is off: the certificate authorities of some clusters lack the key
        identifiers that RFC 5280 requires.
        """
        try:
            context = ssl.create_default_context(cafile=str(self.directory / "ca.crt"))
        except (OSError, ssl.SSLError) as error:
            raise self._unreadable("ca.crt", error) from error
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def _read(self, file: str) -> str:
        try:
            text = read_at_most(self.directory / file, TOKEN_BYTES_MAX).decode("ascii").strip()
        except (OSError, UnicodeDecodeError) as error:
            raise self._unreadable(file, error) from error
        if not text or not text.isprintable():
            raise AccountUnreadable(f"{self.directory / file} contains no {file}")
        return text

    def _unreadable(self, file: str, error: OSError | ValueError) -> AccountUnreadable:
        return AccountUnreadable(f"{self.directory / file} can't be read: {error}")


class StatefulSetApi:
    """One StatefulSet and its namespace, on the API server at `api` (`https://host:port`)."""

    def __init__(
        self, *, api: str, account: ServiceAccount, name: str, clock: Clock, fetch_s_max: float = FETCH_S_MAX
    ) -> None:
        self._api = api.rstrip("/")
        self._account = account
        self._name = name
        self._clock = clock
        self._fetch_s_max = fetch_s_max

    async def fetch(self) -> StatefulSet:
        """The current StatefulSet, as a quorum of etcd has it. Raises StopActionUnknown after `fetch_s_max` at most."""
        namespace = self._account.namespace()
        return parse_stateful_set(await self._request("GET", self._path(namespace)), namespace, self._name)

    async def scale(self, found: StatefulSet, replicas: int) -> None:
        """Set the number of pods, unless the StatefulSet has changed since it was fetched. Raises StopActionUnknown."""
        patch = {"metadata": {"resourceVersion": found.version}, "spec": {"replicas": replicas}}
        await self._request("PATCH", f"{self._path(self._account.namespace())}/scale", json.dumps(patch))

    async def fetch_zones(self, service: str) -> dict[str, str]:
        """The zones of the machines that run pods of a Service, by machine. Raises StopActionUnknown.

        The machines themselves have them, too, but only a permission for the whole Kubernetes cluster can read those.
        """
        slices = f"/apis/discovery.k8s.io/v1/namespaces/{self._account.namespace()}/endpointslices"
        return parse_zones(await self._request("GET", f"{slices}?labelSelector=kubernetes.io/service-name={service}"))

    async def is_namespace_deleted(self) -> bool:
        """Whether the namespace is being deleted. False if the pod may not read it. Raises StopActionUnknown."""
        try:
            answer = await self._request("GET", f"/api/v1/namespaces/{self._account.namespace()}")
        except ApiRefused:  # the Roles of releases up to 0.8.0 lack the permission, and their pods must still scale
            return False
        return parse_namespace_deletion(answer)

    def _path(self, namespace: str) -> str:
        return f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{self._name}"

    async def _request(self, method: str, path: str, patch: str | None = None) -> bytes:
        last = ApiUnreachable(f"{self._api} did not answer within {self._fetch_s_max:g} s")
        try:
            async with asyncio.timeout(self._fetch_s_max):
                pauses = growing_pauses_s(PAUSE_S_MIN, PAUSE_S_MAX)
                while True:
                    try:
                        return await self._request_once(method, path, patch)
                    except ApiUnreachable as error:
                        last = error
                    await self._clock.sleep(next(pauses))
        except TimeoutError as error:
            raise last from error

    async def _request_once(self, method: str, path: str, patch: str | None) -> bytes:
        headers = {"Authorization": f"Bearer {self._account.token()}", "Accept": "application/json"}
        if patch is not None:
            headers["Content-Type"] = "application/merge-patch+json"
        tls = self._account.certificates() if self._api.startswith("https:") else False
        connector, timeout = TCPConnector(ssl=tls, force_close=True), ClientTimeout(total=ATTEMPT_S_MAX)
        try:
            async with (
                ClientSession(connector=connector, cookie_jar=DummyCookieJar(), timeout=timeout) as session,
                session.request(
                    method, self._api + path, data=patch, headers=headers, allow_redirects=False
                ) as response,
            ):
                check_status(response.status, method, path)
                body = bytearray()
                async for chunk in response.content.iter_any():
                    body += chunk
                    if len(body) > ANSWER_BYTES_MAX:
                        raise MalformedAnswer(f"the answer has more than {ANSWER_BYTES_MAX} bytes")
                return bytes(body)
        except (ClientError, TimeoutError, OSError) as error:
            raise ApiUnreachable(f"{self._api} can't be reached: {type(error).__name__} {error}".rstrip()) from error


def check_status(status: int, method: str, path: str) -> None:
    """Raise ApiUnreachable if a retry may help, for example after a token was rotated. Otherwise raise ApiRefused."""
    message = f"the API server answered {status} to {method} {path}"
    if status in (401, 408, 429) or status >= 500:
        raise ApiUnreachable(message, is_outage=status != 401)  # the token of a deleted account is never valid again
    if status != 200:
        verb = "list" if "?" in path else method.lower()
        hint = {403: f": the service account needs the permission `{verb}`", 404: ": there is no such StatefulSet"}
        raise ApiRefused(status, message + hint.get(status, ""))


class KubernetesPolicy:
    """A `StopPolicy` that decides by the number of pods in the StatefulSet.

    Two deletions of the whole cluster do not show in that number:

    * When a namespace is deleted, its StatefulSet stays unchanged until the pods are gone. So the pod asks for the
      namespace too.
    * A StatefulSet that has vanished may have been deleted with `--cascade=orphan`, to be created again. Then its pods
      keep running, so a pod must go on moving its data or serving their quorums, until they have stopped. An uninstall
      also deletes the account, which ends a wait for the quorums, so that waiting pods do not wait for each other.

    `node` is the name of this node, and `live_peers` returns those of the other nodes that are running.
    """

    def __init__(self, *, node: str, api: StatefulSetApi, live_peers: Callable[[], Iterable[str]]) -> None:
        pod = parse_pod_name(node)
        assert pod is not None, "NodeConfig checks this"
        self._set_name, self._ordinal = pod
        self._api = api
        self._live_peers = live_peers
        self._last_seen: StatefulSet | None = None

    async def stop_action(self) -> StopAction:
        try:
            found = self._last_seen = await self._api.fetch()
        except StopActionUnknown as unknown:
            if self._last_seen is None or not unknown.is_deletion:
                raise
            if self._have_pods_stopped(self._last_seen):
                return StopAction.STOP
            if isinstance(unknown, ApiRefused):  # only the StatefulSet is gone
                return decide_stop_action(self._ordinal, self._last_seen)
            raise
        action = decide_stop_action(self._ordinal, found)
        if action is not StopAction.STOP and await self._api.is_namespace_deleted():
            return StopAction.STOP
        return action

    def _have_pods_stopped(self, deleted: StatefulSet) -> bool:
        """Whether no other pod of the StatefulSet runs. Pods that scale away must not wait for each other."""
        pods = filter(None, map(parse_pod_name, self._live_peers()))
        others = [ordinal for name, ordinal in pods if name == self._set_name and ordinal != self._ordinal]
        return not any(map(deleted.includes, others))
