"""The route that sends a watch as server-sent events (HTML Living Standard, section 9.2)."""

import asyncio
import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Annotated, Final, Literal, TypeAlias

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, UnsetType, field

from ringhold.api.errors import InvalidRequest, Reason, RingholdError, number_in
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.json_forms import expiry_text, json_bytes, parse_token, token_text
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.language.indexes.index_values import encode_index_value, join_fields
from ringhold.core.text.durations import DURATION, parse_duration

from ...base.runtime.clock import wall_clock_ms
from .call import RestCall, Route
from .models import AnswerModel, RecordJson, Token, Written, WrittenIndexValue, in_slices, record_json
from .parameters import Parameters, ValueType, text
from .problems import problem_json
from .values import decode_json, index_name, json_value, only_one, parameter_value, raw_bytes

EVENTS_TYPE: Final = "text/event-stream"
STREAM_HEADERS: Final = (
    ("Content-Type", EVENTS_TYPE),
    ("X-Accel-Buffering", "no"),  # or nginx holds the events back until its buffer is full
)
RETRY_MS = 1000
EVENT_ID = re.compile(r"[A-Za-z0-9_-]+")
KINDS: Mapping[int, Literal["set", "delete", "expire"]] = {
    kv_pb2.CHANGE_KIND_SET: "set",
    kv_pb2.CHANGE_KIND_DELETE: "delete",
    kv_pb2.CHANGE_KIND_EXPIRE: "expire",
}

LeadingValues: TypeAlias = Annotated[list[WrittenIndexValue | None], Meta(max_length=FIELDS_MAX)]


class WatchParameters(Parameters, kw_only=True):
    key: Annotated[str, Meta(description="Select this key.")] | None = None
    prefix: Annotated[str, Meta(description="Select the keys that begin with this.")] | None = None
    index: Annotated[str, Meta(description="Select the records that have the value `eq` in this index.")] | None = None
    eq: Annotated[str, Meta(description="The value in `index`.")] | None = None
    type: ValueType | None = None
    leading: Annotated[str, Meta(description="JSON: the values of the fields before `eq`.")] | None = None
    with_previous: Annotated[bool, Meta(description="Include the record before each change.")] = False
    after: Annotated[Token, Meta(description="The id of an event. If omitted, the watch begins now.")] = ""
    duration: Annotated[str, text("End the stream after this duration, such as 30s.", DURATION)] = ""
    last_event_id: Annotated[Token, Meta(description="The id of the last event. Replaces `after`.")] = field(
        default="", name="Last-Event-ID"
    )


class ChangeJson(AnswerModel, kw_only=True):
    """A change to a record, as reported by a watch."""

    kind: Literal["set", "delete", "expire"]
    key: Written
    partition: int
    version: int
    record: RecordJson | UnsetType = UNSET
    previous: RecordJson | UnsetType = UNSET


async def watch(call: RestCall, given: WatchParameters) -> web.StreamResponse:
    """Follow changes as server-sent events.

    The data of an event is an array of changes, and its id the position after them. An error ends the stream with an
    event of the type `problem`.
    """
    return await send_events(call, given, change_json)


async def send_events(
    call: RestCall, given: WatchParameters, convert: Callable[[kv_pb2.Change], object]
) -> web.StreamResponse:
    """Run a watch until it ends. `convert` returns the JSON of a change. Raises RingholdError if it does not begin."""
    duration_s = parse_duration(given.duration).total_seconds() if given.duration else None
    request = watch_request(given)
    stream, last_token = web.StreamResponse(headers=[*call.headers, *STREAM_HEADERS]), b""
    end, is_head = asyncio.timeout(None), call.request.method == "HEAD"

    async def write(page: kv_pb2.WatchResponse) -> None:
        nonlocal last_token
        event = await encode_event(page, last_token, convert)
        if (is_head or duration_s is not None) and not stream.prepared:
            end.reschedule(asyncio.get_running_loop().time() + (0 if is_head else duration_s or 0))
        last_token = page.token
        # An interrupted write would leave the event in memory without counting it.
        ends_at = end.when()
        end.reschedule(None)
        with call.holding_event(event, page):  # before the headers, so that a refusal can tell the client to retry
            await stream.prepare(call.request)
            if not is_head:
                await stream.write(event)
        end.reschedule(ends_at)

    try:
        async with end:
            await call.watch(request, write)
    except RingholdError as error:
        if not stream.prepared:
            raise  # the error can still have its own HTTP status
        if not is_head:
            with suppress(ConnectionError):  # the client has gone
                await stream.write(problem_event(error))
    except TimeoutError:
        assert end.expired()
    return stream


async def encode_event(
    page: kv_pb2.WatchResponse, last_token: bytes, convert: Callable[[kv_pb2.Change], object]
) -> bytes:
    """A page as an event. It is only a comment if the page has neither changes nor a new position."""
    first_line = b":" if page.token == last_token else b"id: %s" % token_text(page.token).encode()
    if not page.changes:
        return first_line + b"\n\n"
    changes = await in_slices(convert, page.changes)
    return b"%s\ndata: %s\n\n" % (first_line, event_data(changes))


def event_data(content: object) -> bytes:
    r"""JSON in ASCII. Some HTTP libraries decode a stream as Latin-1, and some end a line at U+0085 or U+2028.

    >>> event_data(["Zürich"])
    b'["Z\\u00fcrich"]'
    """
    encoded = msgspec.json.encode(content)
    if encoded.isascii():
        return encoded
    return json.dumps(msgspec.to_builtins(content), separators=(",", ":")).encode()  # msgspec can't escape


def watch_request(given: WatchParameters) -> kv_pb2.WatchRequest:
    """The watch that the parameters describe. Without a key, a prefix or an index, it selects all keys."""
    entry = None
    leading = [] if given.leading is None else decode_json(raw_bytes(given.leading), LeadingValues, "leading")
    fields = [None if each is None else encode_index_value(json_value(each)) for each in leading]
    if given.eq is not None:
        fields.append(encode_index_value(parameter_value(given.eq, given.type)))
    if given.index is not None and fields:
        value = join_fields(fields) if leading else fields[0]
        entry = kv_pb2.IndexEntry(name=index_name(given.index), value=value)
    elif (given.index, given.eq, given.type, given.leading) != (None, None, None, None):
        raise InvalidRequest(Reason.QUERY_INVALID, "to select an index entry, give both index and eq")
    key, prefix = (None if text is None else raw_bytes(text) for text in (given.key, given.prefix))
    match = only_one({"key": key, "prefix": prefix, "index": entry}, Reason.QUERY_INVALID, "key, prefix and index")
    return kv_pb2.WatchRequest(
        token=parse_token(given.last_event_id or given.after, Reason.BAD_WATCH_TOKEN),
        with_previous=given.with_previous,
        infer_types=entry is not None,
        **(match or {"prefix": b""}),
    )


def change_json(change: kv_pb2.Change) -> ChangeJson:
    answer = ChangeJson(
        kind=KINDS[change.kind], key=json_bytes(change.key), partition=change.partition, version=change.version
    )
    if change.HasField("record"):
        answer.record = dated_record_json(change.record, change)
    if change.HasField("previous"):
        answer.previous = dated_record_json(change.previous, change)
    return answer


def dated_record_json(record: kv_pb2.Record, change: kv_pb2.Change) -> RecordJson:
    """A record of a change, with the time at which it expires. One that has expired has no TTL left."""
    answer = record_json(record)
    if record.ttl_ms or change.kind == kv_pb2.CHANGE_KIND_EXPIRE:
        answer.expires_at = expiry_text(record.ttl_ms / 1000, wall_clock_ms() - change.age_ms)
    return answer


def problem_event(error: RingholdError) -> bytes:
    return b"event: problem\ndata: %s\n\n" % event_data(problem_json(error))


def retry_response(call: RestCall, error: RingholdError) -> web.Response | None:
    """A stream that reports a transient error to an EventSource, which would not retry after a status but 200."""
    headers = call.request.headers
    is_transient = problem_json(error).status in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
    if not is_transient or headers.get("Accept") != EVENTS_TYPE:
        return None
    fields = f"retry: {max(RETRY_MS, number_in(error.details, 'retry_after_ms') or 0)}\n"
    if EVENT_ID.fullmatch(position := headers.get("Last-Event-ID", "")):
        fields += f"id: {position}\n"  # by the standard, an event without an id makes a new connection forget it
    return web.Response(body=fields.encode() + problem_event(error), headers=[*call.headers, *STREAM_HEADERS])


ROUTES: Final = (Route("GET", "/v1/watch", "Watch", watch),)
