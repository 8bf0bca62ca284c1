"""Signing in with a token, and signing out."""

import re
from typing import Final

from aiohttp import web

from ringhold.api.errors import AccessDenied, Reason, RingholdError
from ringhold.core.wire.access_requests import change_access_request, check_token
from ringhold.node.base.runtime.clock import wall_clock_ms
from ringhold.ring.access import EndSession

from ...access.authentication import token_id
from ...rest.api import CONSOLE_PREFIX
from ..sessions import session_cookie, session_in
from ..visit import PageRoute, RenderedPage, Visit, link, page

OWN_ADDRESS = re.compile(rf"{CONSOLE_PREFIX}(?!sign-)[a-z/-]*(\?[!-~]*)?")


def form(visit: Visit) -> RenderedPage:
    """The sign-in form. It replaces any page that needs a user, and leads back to that page."""
    request = visit.call.request
    if request.method == "GET" and not visit.cookie:
        visit.error = None  # nothing has gone wrong at a first visit
    visit.is_identified = False
    return page("sign_in", then=visit.page_address or visit.text("then"))


async def sign_in(visit: Visit) -> RenderedPage | web.Response:
    with visit.showing_errors():
        token = visit.text("token").strip()
        visit.identify(check_token(token))
        then = visit.text("then")
        response = visit.redirect(then if OWN_ADDRESS.fullmatch(then) else CONSOLE_PREFIX)
        if visit.permissions is not None and not has_session(visit, token):
            cookie = session_cookie(token, visit.context.secrets, wall_clock_ms())
            visit.set_cookie(response, visit.cookie_name, cookie)
        return response
    return form(visit)


def has_session(visit: Visit, token: str) -> bool:
    """Whether another tab has signed in with this token. A new cookie would invalidate the forms of that tab."""
    session = session_in(visit.cookie, visit.context.secrets, wall_clock_ms())
    if session is None or session.token != token:
        return False
    try:
        visit.identify()
    except AccessDenied:  # it has been signed out of
        return False
    return True


async def sign_out(visit: Visit) -> web.Response:
    """End the session. The cookie is deleted even if that fails, and the next page says whether copies still work."""
    response = visit.redirect(link("sign-in", ended=await end_session(visit)))
    response.del_cookie(visit.cookie_name, path=CONSOLE_PREFIX)
    return response


async def end_session(visit: Visit) -> str:
    """Revoke the session. Returns where copies of its cookie no longer work, as a key of templates/sign_in.html."""
    try:
        visit.identify()
        if visit.permissions is None or not visit.call.session_id:
            return "everywhere"
        operation = EndSession(token_id(visit.call.caller), visit.call.session_id)
        answer = await visit.run(change_access_request((operation,)))
    except RingholdError as error:
        if error.reason == Reason.UNAUTHENTICATED:
            return "everywhere"  # it had ended before
        return "here"
    return "soon" if answer.unconfirmed_nodes else "everywhere"


async def signed_out(_visit: Visit) -> RenderedPage:
    return page("sign_in", then="")


ROUTES: Final = (
    PageRoute("GET", "sign-in", signed_out, needs_user=False),
    PageRoute("POST", "sign-in", sign_in, needs_user=False),
    PageRoute("POST", "sign-out", sign_out, needs_user=False),
)
