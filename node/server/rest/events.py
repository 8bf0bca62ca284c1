"""Sends a watch as server-sent events (HTML Living Standard, section 9.2)."""

import asyncio
import re
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import msgspec
from aiohttp import web

from ....api.errors import RingholdError, number_in
from ....api.json_forms import token_text
from ....api.proto.ringhold.v1 import kv_pb2
from . import answers
from .call import RestCall
from .problems import problem_json

EVENTS_TYPE: Final = "text/event-stream"
STREAM_HEADERS: Final = (
    ("Content-Type", EVENTS_TYPE),
    ("X-Accel-Buffering", "no"),  # or nginx holds the events back until its buffer is full
)
RETRY_MS = 1000
EVENT_ID = re.compile(r"[A-Za-z0-9_-]+")


async def stream_events(call: RestCall, request: kv_pb2.WatchRequest, duration_s: float | None) -> web.StreamResponse:
    """Run a watch, until `duration_s` after its first event. Raises RingholdError if it does not begin."""
    stream, last_token = web.StreamResponse(headers=[*call.headers, *STREAM_HEADERS]), b""
    end, is_head = asyncio.timeout(None), call.request.method == "HEAD"

    async def write(page: kv_pb2.WatchResponse) -> None:
        nonlocal last_token
        event = b":\n" if page.token == last_token else b"id: %s\n" % token_text(page.token).encode()
        if page.changes:
            changes = await answers.in_slices(answers.change_json, page.changes)
            event += b"data: %s\n" % msgspec.json.encode(changes)
        if (is_head or duration_s is not None) and not stream.prepared:
            end.reschedule(asyncio.get_running_loop().time() + (0 if is_head else duration_s or 0))
        last_token = page.token
        await stream.prepare(call.request)
        if not is_head:
            await stream.write(event + b"\n")

    try:
        async with end:
            await call.watch(request, write)
    except RingholdError as error:
        if not stream.prepared:
            raise
        if not is_head:
            with suppress(ConnectionError):  # the client has gone
                await stream.write(problem_event(error))
    except TimeoutError:
        assert end.expired()
    return stream


def problem_event(error: RingholdError) -> bytes:
    return b"event: problem\ndata: %s\n\n" % msgspec.json.encode(problem_json(error))


def retry_response(call: RestCall, error: RingholdError) -> web.Response | None:
    """A stream that only reports a passing error, if the caller is an EventSource: any status but 200 closes that."""
    headers = call.request.headers
    is_passing = problem_json(error).status in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
    if not is_passing or headers.get("Accept") != EVENTS_TYPE:
        return None
    fields = f"retry: {max(RETRY_MS, number_in(error.details, 'retry_after_ms') or 0)}\n"
    if EVENT_ID.fullmatch(position := headers.get("Last-Event-ID", "")):
        fields += f"id: {position}\n"  # by the standard, an event without an id makes a new connection forget it
    return web.Response(body=fields.encode() + problem_event(error), headers=[*call.headers, *STREAM_HEADERS])
