"""Serves a request for the console: checks where it comes from and who sends it, runs its handler, renders its page."""

from http import HTTPStatus
from typing import Final

from aiohttp import web

from ringhold.api.errors import Reason, error_for

from ..admission.unread_answers import SMALL_ANSWER_BYTES_MAX
from ..rest.api import CONSOLE_PREFIX
from ..rest.browsers import PROTECTIVE_HEADERS
from ..rest.call import http_caller
from ..rest.problems import problem_json
from ..rest.values import raw_bytes
from .context import ConsoleContext
from .forms import SMALL_FORM_BYTES_MAX, decode_form, record_form_bytes_max
from .pages import access, activity, cluster, filters, indexes, prefixes, records, sign_in, watches
from .rendering import StaticFile, Templates, static_files
from .repeated_forms import RepeatedForms
from .sessions import check_form_proof, check_same_origin, form_proof
from .visit import PageRoute, RenderedPage, Visit, page

ROUTES: Final = {
    (route.method, route.path): route
    for subject in (access, activity, cluster, filters, indexes, prefixes, records, sign_in, watches)
    for route in subject.ROUTES
}

CONTENT_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
HEADERS: Final = (
    *PROTECTIVE_HEADERS,
    ("Content-Security-Policy", CONTENT_POLICY),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Referrer-Policy", "strict-origin"),  # addresses contain keys; with `no-referrer`, forms would have no Origin
    ("X-Frame-Options", "DENY"),
)


class ConsoleSite:
    """Serves the pages and the static files of the console. Its constructor reads the files."""

    def __init__(self, context: ConsoleContext, templates: Templates) -> None:
        self._context = context
        self._templates = templates
        self._files = dict(static_files())
        self._forms = RepeatedForms()

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer a request whose path begins with CONSOLE_PREFIX."""
        visit, path = Visit(self._context, request), request.rel_url.raw_path.removeprefix(CONSOLE_PREFIX)
        visit.call.headers += HEADERS
        route = ROUTES.get((request.method, path))
        answer: RenderedPage | web.StreamResponse = page("error")
        try:
            with visit.showing_errors():
                self._check_browser(request)
                if request.method == "GET" and path in self._files:
                    return file_response(request, self._files[path])
                answer = await self._run(visit, route)
            if isinstance(answer, RenderedPage):
                answer = await self._render(visit, route, answer)
        finally:
            visit.call.release()
        if not request.content.is_eof() or (visit.error and visit.error.reason == Reason.DRAINING):
            answer.force_close()  # the rest of the body may never come; a new connection may reach another node
        if visit.is_identified and (size := answer.content_length or 0) > SMALL_ANSWER_BYTES_MAX:
            await visit.call.send_counted(answer, size)
        return answer

    def _check_browser(self, request: web.BaseRequest) -> None:
        """Check the client certificate, the Host and the origin. Raises AccessDenied."""
        if self._context.needs_certificate and not request.get_extra_info("peercert"):
            raise error_for(Reason.PERMISSION_DENIED, "this node accepts only clients with a certificate")
        self._context.browsers.check_host(request.headers.get("Host", ""))
        check_same_origin(request.method, request.headers)

    async def _run(self, visit: Visit, route: PageRoute | None) -> RenderedPage | web.StreamResponse:
        """Identify the user, read the form, and run the handler. Unidentified callers can send only small bodies."""
        call = visit.call
        if route is None or route.needs_user:
            visit.identify()
        else:
            call.caller = http_caller(call.request, ())
        if route is None:
            raise error_for(Reason.UNIMPLEMENTED, "the console has no such page")
        if route.method == "GET":
            visit.fields = await decode_form(raw_bytes(call.request.rel_url.raw_query_string))
        else:
            bytes_max = record_form_bytes_max(call.limits) if route.takes_value else SMALL_FORM_BYTES_MAX
            visit.fields = await decode_form(await call.receive(Reason.MESSAGE_TOO_LARGE, "the form", bytes_max))
            # The sign-in form belongs to no session, so it stays valid when another tab begins or ends one.
            cookie = "" if route.handler is sign_in.sign_in else visit.cookie
            check_form_proof(visit.text("proof"), cookie, self._context.secrets)
            if route.needs_user and visit.text("form_id"):
                return await self._forms.run_once(visit, route)
        return await route.handler(visit)

    async def _render(self, visit: Visit, route: PageRoute | None, shown: RenderedPage) -> web.Response:
        status = problem_json(visit.error).status if visit.error else HTTPStatus.OK
        headers = visit.call.headers
        if status == HTTPStatus.UNAUTHORIZED:
            shown, headers = sign_in.form(visit), [*headers, ("WWW-Authenticate", "Bearer")]
        is_transient = status in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
        values = {
            "visit": visit,
            "section": route and (route.section or route.path),
            "proof": form_proof("" if shown.template == "sign_in" else visit.cookie, self._context.secrets.first),
            "is_retried": is_transient and visit.call.request.method == "GET",
            **shown.values,
        }
        body = await self._templates.render(shown.template, values)
        return web.Response(status=status, body=body, headers=headers, content_type="text/html", charset="utf-8")


def file_response(request: web.BaseRequest, file: StaticFile) -> web.Response:
    """Serve a static file. The browser revalidates it each time, because the next node may run another release."""
    headers = {**dict(HEADERS), "Cache-Control": "no-cache", "ETag": file.etag}
    if request.headers.get("If-None-Match") == file.etag:
        return web.Response(status=HTTPStatus.NOT_MODIFIED, headers=headers)
    return web.Response(body=file.content, headers=headers, content_type=file.content_type, charset="utf-8")
