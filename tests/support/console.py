"""The console of a node in this process, and a browser without scripts for that of a real node."""

import html
import re
import ssl
from dataclasses import dataclass, field
from email.message import Message
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlencode

from ringhold.api.limits import Limits
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.server.console.context import ConsoleContext
from ringhold.node.server.dispatcher import Dispatcher
from ringhold.node.server.rest.browsers import BrowserPolicy

SECRETS = ClusterSecrets([b"secret"])


def console_context(dispatcher: Dispatcher, cluster_id: str, *, needs_certificate: bool = False) -> ConsoleContext:
    return ConsoleContext(
        dispatcher=dispatcher,
        limits=Limits(),
        browsers=BrowserPolicy(origins=(), host_names=(), is_open=lambda: True),
        secrets=SECRETS,
        cluster_id=lambda: cluster_id,
        cluster_name="c",
        node_name="a",
        first_user_command="ringhold user create root --role admin --endpoints 127.0.0.1:50051",
        needs_certificate=needs_certificate,
        is_node_open=lambda: False,
    )


@dataclass
class Shown:
    status: int
    headers: Message
    body: bytes

    @property
    def text(self) -> str:
        """What a reader sees."""
        return " ".join(html.unescape(re.sub(r"<[^>]*>", " ", self.body.decode())).split())

    @property
    def form(self) -> dict[str, str]:
        """The fields of the page's forms, as a browser sends them."""
        page = self.body.decode()
        fields = dict(re.findall(r'<input (?:type="hidden" )?name="(\w+)" value="([^"]*)"', page))
        fields |= dict(re.findall(r'<select name="(\w+)">.*?value="(\w+)" selected', page, re.DOTALL))
        for name, text in re.findall(r'<textarea id="\w+" name="(\w+)"[^>]*>\n?([^<]*)<', page):
            fields[name] = re.sub(r"\r\n?|\n", "\r\n", text)
        return {name: html.unescape(text) for name, text in fields.items()}


@dataclass
class PlainBrowser:
    """It keeps its cookies and the proof of its session, and follows no redirect."""

    address: str
    context: ssl.SSLContext | None = None
    headers: dict[str, str] = field(default_factory=dict)
    proof: str = ""

    def ask(self, method: str, target: str, body: bytes | None = None, **headers: str) -> Shown:
        """In the name of a header, an underscore stands for a hyphen."""
        secure = self.context and HTTPSConnection(self.address, context=self.context, timeout=60)
        connection = secure or HTTPConnection(self.address, timeout=60)
        try:
            connection.request(
                method, target, body, self.headers | {n.replace("_", "-"): v for n, v in headers.items()}
            )
            response = connection.getresponse()
            shown = Shown(response.status, response.headers, response.read())
        finally:
            connection.close()
        for cookie in shown.headers.get_all("Set-Cookie", ()):
            pair = cookie.partition(";")[0]
            name = pair.partition("=")[0]
            others = [each for each in self.headers.get("Cookie", "").split("; ") if each and not each.startswith(name)]
            self.headers["Cookie"] = "; ".join(others if "Max-Age=0" in cookie else [*others, pair])
        if found := re.search(rb'name="proof" value="([^"]*)"', shown.body):
            self.proof = found[1].decode()
        return shown

    def get(self, path: str, /, **fields: object) -> Shown:
        return self.ask("GET", f"/console/{path}?{urlencode(fields)}")

    def post(self, path: str, /, **fields: object) -> Shown:
        return self.ask("POST", f"/console/{path}", urlencode({"proof": self.proof, **fields}).encode())

    def sign_in(self, token: str, then: str = "") -> Shown:
        self.get("sign-in")
        shown = self.post("sign-in", token=token, then=then)
        self.get("records")
        return shown
