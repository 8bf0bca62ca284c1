"""The live watch: its page, and the events that static/watch.js adds to it."""

from typing import Final

from aiohttp import web

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.v1 import kv_pb2

from ...rest.call import METHOD_BY_REQUEST
from ...rest.events import KINDS, STREAM_HEADERS, WatchParameters, problem_event, send_events
from ..value_display import SUMMARY_CHARACTERS_MAX, key_text, summary
from ..visit import PageRoute, RenderedPage, Visit, link, page

TURN = "1s"
"""How long a stream lasts if its browser has too many watches to keep a connection for each."""


async def watch_page(visit: Visit) -> RenderedPage:
    """Show the watch page. The default prefix is one that the user may watch."""
    if "prefix" not in visit.fields:
        visit.fields = {**visit.fields, "prefix": key_text(min(visit.prefixes("watch"), default=b""))}
    visit.key("prefix")  # a wrong escape is an error of the page, not of its stream
    return page("watch")


def change_row(change: kv_pb2.Change) -> dict[str, object]:
    """A change as static/watch.js shows it. A long key is cut and gets no link, to keep each change cheap (P12)."""
    is_long = len(change.key) > SUMMARY_CHARACTERS_MAX
    key = summary(change.key) if is_long else key_text(change.key)
    return {
        "kind": KINDS[change.kind],
        "key": key,
        "link": "" if is_long else link("record", key=key),
        "version": str(change.version),
        "value": summary(change.record.value),
    }


async def watch_events(visit: Visit) -> web.StreamResponse:
    """Stream the changes. Every error is sent as an event, whether the stream has begun or not."""
    call = visit.call
    prefix = visit.key("prefix").decode(errors="surrogateescape")
    given = WatchParameters(prefix=prefix, after=visit.text("after"), duration=TURN if visit.text("turn") else "")
    try:
        visit.identify()
        call.admit(METHOD_BY_REQUEST[kv_pb2.WatchRequest])
        return await send_events(call, given, change_row)
    except RingholdError as error:
        return web.Response(body=problem_event(error), headers=[*call.headers, *STREAM_HEADERS])


ROUTES: Final = (
    PageRoute("GET", "watch", watch_page),
    PageRoute("GET", "watch/events", watch_events, needs_user=False),
)
