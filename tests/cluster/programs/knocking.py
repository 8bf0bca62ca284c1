"""A client that tries each interface of a node, as whichever Unix user and on whichever host it is started.

Each line of stdin is a `Visit` as JSON. The answer is a line with the outcome at each interface: `served`, or the
reason of the refusal.
"""

import json
import socket
import ssl
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
from support.console import PlainBrowser, Shown
from support.interfaces import DirectChannel

from ringhold.api.proto.ringhold.v1 import auth_pb2, auth_pb2_grpc, kv_pb2, kv_pb2_grpc
from ringhold.core.text.addresses import parse_address
from ringhold.core.wire.status import from_rpc_error

KEY, VALUE = "card", b"4111-1111"
SERVED = "served"


@dataclass
class Visit:
    grpc: str
    http: str
    headers: dict[str, str]
    token: str
    certificates: str
    """A folder with the CA and the certificate of the user `alice`, if the node has TLS."""

    def outcomes(self) -> dict[str, str]:
        headers = self.headers | ({"authorization": f"Bearer {self.token}"} if self.token else {})
        found = {}
        with self._grpc_channel() as channel, self._http_socket() as connected:
            for door, each in (("grpc", channel), ("direct", DirectChannel(connected, channel))):
                found[door] = outcome_of(kv_pb2_grpc.KVStub(each).Get, kv_pb2.GetRequest(key=KEY.encode()), headers)
                # A role needs the same standing as a user, and leaves the cluster without users for the next client.
                change = auth_pb2.ChangeAccessRequest(operations=[{"put_role": {"name": "probe"}}])
                found[f"{door} users"] = outcome_of(auth_pb2_grpc.AuthStub(each).ChangeAccess, change, headers)
        record = self._browser(headers).ask("GET", f"/v1/kv/{KEY}")
        found["rest"] = SERVED if record.body == VALUE else json.loads(record.body)["reason"]
        metrics = self._browser(headers).ask("GET", "/metrics")
        found["metrics"] = SERVED if metrics.status == 200 else refusal_in(metrics)
        return found | {"console": self._console_outcome()}

    def _console_outcome(self) -> str:
        browser = self._browser(self.headers)
        if self.token:
            browser.sign_in(self.token)
        page = browser.get("record", key=KEY)
        return SERVED if VALUE in page.body else refusal_in(page)

    def _browser(self, headers: dict[str, str]) -> PlainBrowser:
        return PlainBrowser(self.http, self._context(), dict(headers))

    def _context(self) -> ssl.SSLContext | None:
        if not self.certificates:
            return None
        context = ssl.create_default_context(cafile=f"{self.certificates}/ca.crt")
        context.check_hostname = False
        context.load_cert_chain(f"{self.certificates}/alice.crt", f"{self.certificates}/alice.key")
        return context

    def _grpc_channel(self) -> grpc.Channel:
        if not self.certificates:
            return grpc.insecure_channel(self.grpc)
        files = (Path(self.certificates, name).read_bytes() for name in ("ca.crt", "alice.key", "alice.crt"))
        options = [("grpc.ssl_target_name_override", "localhost")]
        return grpc.secure_channel(self.grpc, grpc.ssl_channel_credentials(*files), options)

    @contextmanager
    def _http_socket(self) -> Iterator[socket.socket]:
        with ExitStack() as stack:
            connected = stack.enter_context(socket.create_connection(parse_address(self.http), timeout=60))
            yield stack.enter_context(context.wrap_socket(connected)) if (context := self._context()) else connected


def refusal_in(page: Shown) -> str:
    """The reason of a refusal that is meant for people."""
    if page.status in (401, 403) and "no users yet" in page.text:
        return "NOT_LOCAL"
    return "UNAUTHENTICATED" if page.status == 401 else f"{page.status} {page.text}"


def outcome_of(method: Any, request: object, headers: dict[str, str]) -> str:
    try:
        method(request, timeout=60, metadata=tuple(headers.items()))
    except grpc.RpcError as error:
        return str(from_rpc_error(error).reason)
    return SERVED


if __name__ == "__main__":
    for line in sys.stdin:
        print(json.dumps(Visit(**json.loads(line)).outcomes()), flush=True)
