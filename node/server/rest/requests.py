"""Translates parameters and bodies to the requests of ringhold.v1.KV. All functions raise InvalidRequest."""

import re
from collections.abc import Iterator
from datetime import timedelta
from itertools import chain, islice
from math import ceil
from typing import Any, TypeVar
from urllib.parse import unquote_to_bytes

import msgspec

from ....api.durations import parse_ttl
from ....api.errors import InvalidRequest, Reason
from ....api.index_values import IndexValue, encode_index_range, encode_index_value
from ....api.json_forms import TypeName, parse_bytes, parse_index_value, parse_token
from ....api.limits import Limits
from ....api.proto.ringhold.v1 import kv_pb2
from . import models
from .etags import version_in
from .parameters import (
    ANCHOR,
    REQUEST_ID,
    MatchParameters,
    MutationParameters,
    RangeParameters,
    SetParameters,
    TransactionParameters,
    WatchParameters,
)
from .problems import malformed

Model = TypeVar("Model")
Fields = dict[str, Any]
"""Arguments for the constructor of a request."""

BAD_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
MESSAGE_CHARACTERS_MAX = 300
TYPED_CHARACTERS_MAX = 4_100
"""Enough for all digits of the largest number."""


def raw_bytes(text: str) -> bytes:
    """The bytes that the client has sent for a parameter."""
    return text.encode(errors="surrogateescape")


def unescape(text: str) -> str:
    """Decode percent-encoding. A `%` must begin an escape: otherwise `100%` and `100%25` would be the same key.

    >>> raw_bytes(unescape("a%2Fb+%FF"))
    b'a/b+\\xff'
    """
    if "%" not in text:
        return text
    if BAD_ESCAPE.search(text):
        raise malformed("a % is not followed by two hexadecimal digits; write %25 for the sign itself")
    return unquote_to_bytes(raw_bytes(text)).decode(errors="surrogateescape")


def decode_json(text: bytes, model: type[Model], what: str) -> Model:
    try:
        return msgspec.json.decode(text, type=model)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise malformed(f"{what} is not valid: {str(error)[:MESSAGE_CHARACTERS_MAX]}") from error


def ttl_ms(text: str) -> int:
    """0 for a record that does not expire.

    >>> ttl_ms("1m30s"), ttl_ms("never")
    (90000, 0)
    """
    ttl = parse_ttl(text)
    return 0 if ttl is None else ceil(ttl / timedelta(milliseconds=1))


def index_name(text: str) -> str:
    try:
        return raw_bytes(text).decode()
    except UnicodeDecodeError as error:
        raise InvalidRequest(Reason.INDEX_NAME_INVALID, "the name of an index must be UTF-8") from error


def consistency_of(*, stale: bool) -> kv_pb2.Consistency:
    return kv_pb2.CONSISTENCY_STALE if stale else kv_pb2.CONSISTENCY_UNSPECIFIED


def typed_value(kind: str, text: str) -> IndexValue:
    if len(text) > TYPED_CHARACTERS_MAX or not text.isascii():
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"a {kind} has at most {TYPED_CHARACTERS_MAX} ASCII characters")
    return parse_index_value(TypeName(kind), text)


def json_value(value: models.IndexValue) -> IndexValue:
    """The inverse of `index_value_json`."""
    if isinstance(value, str):
        return value
    ((kind, text),) = value.items()
    return parse_bytes(value) if kind == "base64" else typed_value(kind, text)


def parameter_value(text: str, kind: TypeName | None) -> IndexValue:
    """An index value in a query parameter. It is a text if it can be one, so that its range has only texts."""
    if kind is not None:
        return typed_value(kind, text)
    try:
        return raw_bytes(text).decode()
    except UnicodeDecodeError:
        return raw_bytes(text)


def only_one(choices: Fields, reason: str, names: str) -> Fields:
    """The one of `choices` that is not None. Empty if all are."""
    given = {name: value for name, value in choices.items() if value is not None}
    if len(given) > 1:
        raise InvalidRequest(reason, f"give only one of {names}")
    return given


def request_id_of(text: str) -> bytes:
    return bytes.fromhex(text.replace("-", ""))


def anchor_missing(where: str) -> InvalidRequest:
    """Each attempt would get an anchor from its gateway, and the same id with another anchor is another request."""
    message = f"with {REQUEST_ID}, {where} is required. Take it from an earlier answer for the key, even a 404"
    return InvalidRequest(Reason.ANCHOR_INVALID, message)


def identity_fields(parameters: TransactionParameters) -> Fields:
    """The request_id and the anchor."""
    if parameters.request_id and not parameters.anchor:
        raise anchor_missing(f"the header {ANCHOR}")
    return {"request_id": request_id_of(parameters.request_id), "anchor": parameters.anchor}


def mutation_fields(parameters: MutationParameters) -> Fields:
    """What the requests of all mutations have."""
    expected = parameters.if_match
    choices = {
        "absent": bool(parameters.if_none_match) or None,
        "present": expected == "*" or None,
        "version": None if expected in ("", "*") else version_in(expected),
    }
    condition = only_one(choices, Reason.CONDITION_INVALID, "If-Match and If-None-Match")
    return {"key": raw_bytes(parameters.key), "condition": condition or None, **identity_fields(parameters)}


def with_keep_ttl(fields: Fields, keep_ttl: bool) -> Fields:
    """The fields of a Set. See `Condition.wrapped` in kv.proto."""
    return {**fields, "keep_ttl": True, "condition": {"wrapped": fields["condition"] or {}}} if keep_ttl else fields


def with_ttl_if_new(fields: Fields, ttl_ms: int) -> Fields:
    """The same for an Increment."""
    return {**fields, "ttl_ms": ttl_ms, "condition": {"wrapped": fields["condition"] or {}}} if ttl_ms else fields


def entries_in(header: str) -> Iterator[tuple[str, str]]:
    """The names and values in a list of NAME=VALUE."""
    for item in header.split(",") if header else ():
        name, _, value = item.strip().partition("=")
        yield index_name(unescape(name)), unescape(value)


def header_entries(parameters: SetParameters, limits: Limits) -> list[kv_pb2.IndexEntry]:
    texts = ((name, raw_bytes(value)) for name, value in entries_in(parameters.index))
    typed = ((name, typed_value(*value.split(":", 1))) for name, value in entries_in(parameters.typed_index))
    return index_entries(chain(texts, typed), limits)


def index_entries(entries: Iterator[tuple[str, IndexValue]], limits: Limits) -> list[kv_pb2.IndexEntry]:
    """Stops after one entry too many, for which the gateway refuses the mutation."""
    some = islice(entries, limits.index_entries_max + 1)
    return [kv_pb2.IndexEntry(name=name, value=encode_index_value(value)) for name, value in some]


def operation_of(operation: models.AnyOperation, limits: Limits) -> kv_pb2.Operation:
    """An operation of a batch or a transaction."""
    key = parse_bytes(operation.key)
    if isinstance(operation, models.GetJson):
        return kv_pb2.Operation(get=kv_pb2.GetRequest(key=key, consistency=consistency_of(stale=operation.stale)))
    choices = {
        "absent": operation.if_absent or None,
        "present": operation.if_present or None,
        "version": operation.if_version and int(operation.if_version),
    }
    condition = only_one(choices, Reason.CONDITION_INVALID, "if_absent, if_present and if_version")
    fields: Fields = {"key": key, "anchor": int(operation.anchor or 0), "condition": condition or None}
    if isinstance(operation, models.DeleteJson):
        return kv_pb2.Operation(delete=fields)
    fields["ttl_ms"] = ceil((operation.ttl_s or 0) * 1000)
    if isinstance(operation, models.IncrementJson):
        return kv_pb2.Operation(increment={**with_ttl_if_new(fields, fields["ttl_ms"]), "delta": int(operation.by)})
    if isinstance(operation, models.TouchJson):
        return kv_pb2.Operation(touch=fields)
    entries = (
        (name, json_value(value))
        for name, values in operation.indexes.items()
        for value in (values if isinstance(values, list) else (values,))
    )
    fields |= {"value": parse_bytes(operation.value), "indexes": index_entries(entries, limits)}
    return kv_pb2.Operation(set=with_keep_ttl(fields, operation.keep_ttl))


def comparison_of(comparison: models.ComparisonJson) -> kv_pb2.Comparison:
    key, exists = parse_bytes(comparison.key), comparison.exists
    choices = {
        "absent": exists is False or None,
        "present": exists or None,
        "version": comparison.version and int(comparison.version),
        "value": comparison.value,
    }
    condition = only_one(choices, Reason.CONDITION_INVALID, "exists, version and value")
    if not condition:
        raise InvalidRequest(Reason.CONDITION_INVALID, "a comparison needs one of exists, version and value")
    if comparison.value is not None:
        return kv_pb2.Comparison(key=key, value=parse_bytes(comparison.value))
    return kv_pb2.Comparison(key=key, condition=condition)


def range_of(start: bytes | None, end: bytes | None) -> kv_pb2.Range | None:
    return None if start is None and end is None else kv_pb2.Range(start=start, end=end)


def key_selection(parameters: RangeParameters) -> Fields:
    """The `match` and the page token of a request for keys. Without parameters it selects all."""
    prefix, start, end = (
        None if text is None else raw_bytes(text) for text in (parameters.prefix, parameters.start, parameters.end)
    )
    match = only_one({"prefix": prefix, "range": range_of(start, end)}, Reason.QUERY_INVALID, "prefix and from/to")
    return {**(match or {"prefix": b""}), "page_token": parse_token(parameters.page_token, Reason.BAD_PAGE_TOKEN)}


def value_selection(
    equals: IndexValue | None,
    prefix: bytes | None,
    start: IndexValue | None,
    end: IndexValue | None,
) -> Fields:
    """The `match` of a query or a filter. Without arguments it selects the whole index."""
    choices = {
        "equals": None if equals is None else encode_index_value(equals),
        "prefix": prefix,
        "range": range_of(*encode_index_range(start, end)),
    }
    return only_one(choices, Reason.QUERY_INVALID, "eq, prefix and from/to") or {"range": kv_pb2.Range()}


def filter_of(where: models.FilterJson) -> kv_pb2.IndexFilter:
    equals, start, end = (None if each is None else json_value(each) for each in (where.eq, where.start, where.end))
    prefix = None if where.prefix is None else parse_bytes(where.prefix)
    return kv_pb2.IndexFilter(index=where.index, **value_selection(equals, prefix, start, end))


def query_of(parameters: MatchParameters) -> kv_pb2.GetByIndexRequest:
    """What a query and a count of its matches have in common."""
    filters = [] if parameters.where is None else decode_json(raw_bytes(parameters.where), models.Filters, "where")
    if parameters.type is not None and parameters.prefix is not None:
        raise InvalidRequest(Reason.QUERY_INVALID, "a prefix has no type")
    equals, start, end = (
        None if text is None else parameter_value(text, parameters.type)
        for text in (parameters.eq, parameters.start, parameters.end)
    )
    prefix = None if parameters.prefix is None else raw_bytes(parameters.prefix)
    return kv_pb2.GetByIndexRequest(
        index=index_name(parameters.name),
        where=map(filter_of, filters),
        consistency=consistency_of(stale=parameters.stale),
        page_token=parse_token(parameters.page_token, Reason.BAD_PAGE_TOKEN),
        **value_selection(equals, prefix, start, end),
    )


def watch_request(parameters: WatchParameters) -> kv_pb2.WatchRequest:
    """Without a key, a prefix and an index it selects all keys."""
    entry = None
    if parameters.index is not None and parameters.eq is not None:
        value = encode_index_value(parameter_value(parameters.eq, parameters.type))
        entry = kv_pb2.IndexEntry(name=index_name(parameters.index), value=value)
    elif (parameters.index, parameters.eq, parameters.type) != (None, None, None):
        raise InvalidRequest(Reason.QUERY_INVALID, "to select an index entry, give both index and eq")
    key, prefix = (None if text is None else raw_bytes(text) for text in (parameters.key, parameters.prefix))
    match = only_one({"key": key, "prefix": prefix, "index": entry}, Reason.QUERY_INVALID, "key, prefix and index")
    return kv_pb2.WatchRequest(
        token=parse_token(parameters.last_event_id or parameters.after, Reason.BAD_WATCH_TOKEN),
        with_previous=parameters.with_previous,
        **(match or {"prefix": b""}),
    )
