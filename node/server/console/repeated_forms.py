"""Gives a form that is sent twice, as by a double click, the answer of the first time.

A browser shows only the second answer, which would report a conflict with the change that the first has made.
static/console.js sends a form only once, so this matters in browsers that run no scripts.
"""

import asyncio
import secrets
from collections.abc import Hashable
from dataclasses import dataclass, field

from aiohttp import web

from .visit import PageRoute, RenderedPage, Visit

REMEMBERED_S = 5.0
"""After this time, a form that is sent again is meant to be."""
FORMS_MAX = 256


def new_form_id() -> str:
    """Tells a form from the same one on a page that was loaded again."""
    return secrets.token_urlsafe(12)


@dataclass(slots=True)
class SentForm:
    """`redirect` is the answer if the form has made its change. Every such form answers with one."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    redirect: web.StreamResponse | None = None


class RepeatedForms:
    """The forms that this node runs, or has run within REMEMBERED_S. Beyond FORMS_MAX, the oldest is forgotten."""

    def __init__(self) -> None:
        self._sent: dict[Hashable, SentForm] = {}

    async def run_once(self, visit: Visit, route: PageRoute) -> RenderedPage | web.StreamResponse:
        """Run the handler of an identified user's form, unless the same form has just succeeded."""
        user = visit.permissions and visit.permissions.user
        key = user, visit.cookie, route.path, hash(tuple(visit.fields.items()))  # a value is too large to keep
        sent = self._sent.setdefault(key, SentForm())
        if len(self._sent) > FORMS_MAX:
            del self._sent[next(iter(self._sent))]
        async with sent.turn:
            if sent.redirect is not None:
                repeated = visit.redirect(sent.redirect.headers["Location"])
                repeated.cookies.update(sent.redirect.cookies)
                return repeated
            try:
                answer = await route.handler(visit)
            finally:
                asyncio.get_running_loop().call_later(REMEMBERED_S, self._sent.pop, key, None)
            if not isinstance(answer, RenderedPage):
                sent.redirect = visit.redirect(answer.headers["Location"])  # a sent answer would keep its request
                sent.redirect.cookies.update(answer.cookies)
            return answer
