"""One request of a browser: what the handler of a page gets, and what it returns."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final
from urllib.parse import urlencode

from aiohttp import web
from google.protobuf.message import Message

from ringhold.api.errors import InvalidRequest, Reason, RingholdError
from ringhold.api.proto.ringhold.v1.cluster_pb2 import TopologyRequest
from ringhold.api.views.errors import UsageError
from ringhold.ring.access import Permissions, Right

from ...base.runtime.clock import wall_clock_ms
from ..rest.api import CONSOLE_PREFIX
from ..rest.call import METHOD_BY_REQUEST, RestCall
from ..rest.problems import malformed
from .context import ConsoleContext
from .sessions import session_in
from .value_display import key_in_form

SECTIONS: Final = (
    ("", "Overview", "cluster.view"),
    ("ring", "Ring", "cluster.view"),
    ("activity", "Activity", "cluster.view"),
    ("records", "Records", ""),
    ("filter", "Query", ""),
    ("indexes", "Indexes", ""),
    ("watch", "Watch", "watch"),
    ("access", "Access", "admin"),
)
"""The path and the label of each item of the navigation, and the permission without which it is left out."""


@dataclass(frozen=True, slots=True)
class RenderedPage:
    """The name of a template, and its variables."""

    template: str
    values: Mapping[str, object]


def page(template: str, /, **values: object) -> RenderedPage:
    return RenderedPage(template, values)


def link(path: str, kept: Mapping[str, str] | None = None, /, **fields: object) -> str:
    """The address of a page. `fields` replace those that are `kept`. Empty fields are left out.

    >>> link("record", key="a/b c", done="")
    '/console/record?key=a%2Fb+c'
    """
    query = urlencode({name: value for name, value in {**(kept or {}), **fields}.items() if value})
    return f"{CONSOLE_PREFIX}{path}{'?' * bool(query)}{query}"


class Visit:
    """One request of a browser. `fields` come from the query or the POSTed form. The page shows `error` at its top."""

    def __init__(self, context: ConsoleContext, request: web.BaseRequest) -> None:
        self.context = context
        self.call = RestCall(request=request, dispatcher=context.dispatcher, limits=context.limits)
        self.fields: Mapping[str, str] = {}
        self.error: RingholdError | None = None
        self.is_identified = False
        self._permissions: Permissions | None = None
        self.open_nodes = [context.node_name] if context.is_node_open() else []
        """The open nodes that the page warns of. A page that has the status of the cluster names all of them."""
        # Browsers send a cookie to all ports of its host, where other clusters may listen.
        self.cookie_name = f"ringhold-{context.cluster_id()[:8]}"
        self.cookie = request.cookies.get(self.cookie_name, "")

    def identify(self, token: str | None = None) -> None:
        """Find the user of a token, or else of the cookie or the certificate. Raises RingholdError."""
        if token is None and (session := session_in(self.cookie, self.context.secrets, wall_clock_ms())):
            token, self.call.session_id = session
        self.call.request_headers = [] if token is None else [("authorization", f"Bearer {token}")]
        self.call.admit(METHOD_BY_REQUEST[TopologyRequest])  # which any user may call, also during an outage
        self._permissions = self.call.caller.permissions  # a later call that is refused has a caller without any
        self.is_identified = True

    @property
    def permissions(self) -> Permissions | None:
        """The user's permissions. None if the cluster has no users, or before `identify`."""
        return self._permissions if self.is_identified else None

    def prefixes(self, right: str) -> tuple[bytes, ...]:
        """The prefixes for which the user has a permission. Only for display: the dispatcher checks each request."""
        return (b"",) if self.permissions is None else self.permissions.prefixes[Right(right)]

    def may(self, right: str, subject: bytes = b"") -> bool:
        """Whether the user has a permission. Only for display, like `prefixes`."""
        return self.permissions is None or self.permissions.allows(Right(right), subject)

    async def run(self, request: Message) -> Any:
        """The response of the method that takes this request. Raises RingholdError."""
        return await self.call.run_other(request)

    def text(self, name: str) -> str:
        return self.fields.get(name, "")

    def key(self, name: str = "key") -> bytes:
        """A field that has a key, a prefix or an index value. Raises UsageError."""
        return key_in_form(self.text(name))

    def number(self, name: str) -> int:
        """A field that has a whole number; 0 if it is empty. Raises InvalidRequest."""
        text = self.text(name) or "0"
        if not (text.isascii() and text.isdecimal() and len(text) <= 19):
            raise malformed(f"the field {name} is not a whole number")
        return int(text)

    def redirect(self, location: str) -> web.Response:
        return web.Response(status=303, headers=[*self.call.headers, ("Location", location)])

    def set_cookie(self, response: web.Response, name: str, content: str, max_age_s: int | None = None) -> None:
        """Set a cookie that neither scripts nor other sites can use."""
        request = self.call.request
        response.set_cookie(
            name,
            content,
            max_age=max_age_s,
            path=CONSOLE_PREFIX,
            httponly=True,
            samesite="Strict",
            secure=request.secure or request.headers.get("Origin", "").startswith("https:"),  # or a proxy has TLS
        )

    @property
    def sections(self) -> dict[str, str]:
        """The labels of the navigation's items that the user may open, by path."""
        return {path: label for path, label, right in SECTIONS if not right or self.prefixes(right)}

    @property
    def page_address(self) -> str:
        """The address that opens this page again. Of the forms, only the editor's has one; it restores its draft."""
        request = self.call.request
        return request.raw_path if request.method == "GET" or request.path == link("record/edit") else ""

    def way_out(self, section: str | None) -> str:
        """The path to which an error page leads: that of its section, unless that would give the same error."""
        request = self.call.request
        is_plain = request.method == "GET" and not self.fields
        failed = request.rel_url.raw_path.removeprefix(CONSOLE_PREFIX) if is_plain else None
        paths = [path for path in self.sections if path != failed]
        return section if section is not None and section in paths else paths[0]

    def showing_errors(self) -> "ErrorCatcher":
        """A block that swallows an error and stores it in `error`, so that the page can still show its form."""
        return ErrorCatcher(self)


@dataclass(frozen=True, slots=True)
class ErrorCatcher:
    """The context of `Visit.showing_errors`. Type checkers would assume that a generator lets all errors pass."""

    visit: Visit

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        if isinstance(error, UsageError):
            error = InvalidRequest(Reason.ARGUMENT_INVALID, str(error))
        if isinstance(error, RingholdError):
            self.visit.error = error
        return isinstance(error, RingholdError)


@dataclass(frozen=True, slots=True)
class PageRoute:
    """A route of the console. `path` follows CONSOLE_PREFIX. The handler may raise RingholdError and UsageError."""

    method: str
    path: str
    handler: Callable[[Visit], Awaitable[RenderedPage | web.StreamResponse]]
    _: KW_ONLY
    section: str = ""
    """The path of the item of the navigation to which it belongs, if that is another one."""
    needs_user: bool = True
    takes_value: bool = False  # its form carries a record's value, and so may be large
