"""The routes for one record. Each operation has its parameters, its handler, and its JSON in a batch or transaction."""

from collections.abc import Iterator
from datetime import timedelta
from itertools import chain, islice
from math import ceil, inf
from typing import TYPE_CHECKING, Annotated, Final, Literal, TypeAlias
from urllib.parse import quote

from aiohttp import HttpVersion11, web
from msgspec import UNSET, Meta, Raw, UnsetType, defstruct, field

from ringhold.api.errors import InvalidRequest, Reason, error_for
from ringhold.api.limits import KIB, TTL_MS_MAX, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.edit_arguments import add_edit
from ringhold.core.language.documents.edits import EDITS_MAX, NAMED_KINDS
from ringhold.core.language.documents.json_forms import TypeName, json_bytes, parse_bytes, typed_text
from ringhold.core.language.documents.merge_patch import SUMS_MAX
from ringhold.core.language.indexes.index_values import IndexValue, encode_index_value
from ringhold.core.text.durations import DURATION, NEVER, parse_ttl
from ringhold.core.wire.commands import REQUEST_ID_PATTERN, request_id_of

from ...requests.gateway.mutations import MutationRequest, MutationResponse
from ..access.caller import PROXY_HEADERS
from . import models
from .call import RestCall, Route
from .etags import TAG, VERSION, has_tag, tag_of, version_in
from .parameters import ANCHOR, BEHIND, CREATE_VERSION, INDEX, REQUEST_ID, TTL, TYPED_INDEX, Parameters, Stale, text
from .problems import malformed
from .values import (
    Fields,
    consistency_of,
    decode_json,
    index_name,
    json_value,
    only_one,
    raw_bytes,
    typed_value,
    unescape,
)

RAW_TYPE: Final = "application/octet-stream"
MERGE_PATCH_TYPE: Final = "application/merge-patch+json"

PROXY_BYTES_MAX = 3 * KIB
"""nginx answers 502 if the headers exceed 4 KiB. The other headers take up to 1 KiB."""
FETCH_BYTES_MAX = 15 * KIB
"""`fetch` of Node.js fails above 16 KiB."""

NAME = r"([!-$&-+\x2d-<>-~]|%[0-9A-Fa-f]{2})+"
"""Escapes, and visible ASCII characters except for `,` and `=`. Clients do not agree on the encoding of others."""
VALUE = r"([!-$&-+\x2d-~]|%[0-9A-Fa-f]{2})"

Key: TypeAlias = Annotated[str, Meta(min_length=1, description="The key: at least one byte, percent-encoded.")]
RequestId: TypeAlias = Annotated[
    str,
    text(
        "Idempotency key: up to 64 bytes in hexadecimal, or a UUID. Requires an anchor.",
        REQUEST_ID_PATTERN,
    ),
]
Anchor: TypeAlias = Annotated[
    int,
    Meta(
        ge=1,
        le=models.INT64_MAX,
        description="The anchor from an earlier response for the key. Keep it the same in every attempt.",
    ),
]
Ttl: TypeAlias = Annotated[
    str, text("When the record expires: 500ms, 2s, 5m, 1h, 7d, or never.", f"{NEVER}|{DURATION}")
]
EntityTags: TypeAlias = Annotated[str, Meta(description="ETags, or *.")]
Version: TypeAlias = (
    Annotated[int, Meta(ge=1, le=models.INT64_MAX)] | Annotated[float, Meta(ge=1, lt=2.0**63, multiple_of=1)]
)
Delta: TypeAlias = (
    Annotated[int, Meta(ge=models.INT64_MIN, le=models.INT64_MAX)]
    | Annotated[float, Meta(ge=-(2.0**63), lt=2.0**63, multiple_of=1)]
)
"""In JSON Schema 1.0 is an integer, too, and some encoders write it like that."""
Seconds: TypeAlias = Annotated[float, Meta(gt=0, le=TTL_MS_MAX // 1000)]


class OperationModel(models.RequestModel, kw_only=True, tag_field="op"):
    key: models.Bytes


class GetParameters(Parameters, kw_only=True):
    key: Key
    stale: Stale = False
    output: Annotated[Literal["raw", "json"], Meta(description="`raw` is the value, `json` the whole record.")] = "raw"
    index_headers: (
        Annotated[
            bool,
            Meta(description="Whether to send index entries as headers. By default, they are sent unless too large."),
        ]
        | None
    ) = None
    if_match: EntityTags = field(default="", name="If-Match")
    if_none_match: EntityTags = field(default="", name="If-None-Match")


class GetJson(OperationModel, kw_only=True, tag="get"):
    """Read a record."""

    stale: bool = False

    def as_operation(self, _limits: Limits) -> kv_pb2.Operation:
        return kv_pb2.Operation(get={"key": parse_bytes(self.key), "consistency": consistency_of(stale=self.stale)})


async def get(call: RestCall, given: GetParameters) -> web.Response | models.RecordJson:
    """Read a record.

    The body is the value, and the headers carry the metadata. With `output=json`, the body is the whole record. The
    status is 304 if `If-None-Match` lists the current ETag.
    """
    key = raw_bytes(given.key)
    record = await call.run(kv_pb2.GetRequest(key=key, consistency=consistency_of(stale=given.stale)))
    if given.if_match and not has_tag(given.if_match, record.version):
        message = f"the condition is not met: the key has version {record.version}"
        raise error_for(Reason.CONDITION_NOT_MET, message, {"current_version": str(record.version)})
    call.headers += record_headers(record, index_bytes_max(call.request, given.index_headers))
    if given.if_none_match and has_tag(given.if_none_match, record.version):
        return web.Response(status=304, headers=call.headers)
    if given.output != "raw":
        return models.keyed_record_json(key, record)
    call.headers.append(("Content-Type", RAW_TYPE))
    return web.Response(body=record.value, headers=call.headers)


def record_headers(record: kv_pb2.GetResponse, index_bytes_max: float) -> list[tuple[str, str]]:
    """All of a record but its value. A PUT with these headers stores the same TTL and index entries, or is refused."""
    header = record.header
    headers = [("ETag", tag_of(record.version)), (CREATE_VERSION, str(record.create_version))]
    if not header.stale:
        headers.append((ANCHOR, str(max(1, header.log_time_ms))))
    else:
        headers.append((BEHIND, f"{header.behind_ms}ms" if header.HasField("behind_ms") else "unknown"))
    if record.ttl_ms:
        headers.append((TTL, f"{record.ttl_ms}ms"))
    entries = []
    for entry in record.indexes:
        name, typed = quote(entry.name), typed_text(entry.value)
        entries.append((TYPED_INDEX, f"{name}={':'.join(typed)}") if typed else (INDEX, f"{name}={quote(entry.value)}"))
    if sum(len(f"{name}: {value}\r\n") for name, value in entries) > index_bytes_max:
        # Not a valid entry, so that a client that copies the record by its headers can't drop the entries unnoticed.
        return [*headers, (INDEX, "omitted")]
    return headers + entries


def index_bytes_max(request: web.BaseRequest, wanted: bool | None) -> float:
    """How many bytes of index entries fit into the headers, so that the response reaches its caller.

    `wanted` is the parameter index_headers. Without it, a caller with no known limit gets all entries.
    """
    if wanted is not None:
        return inf if wanted else 0
    # nginx adds no header by default, but it speaks HTTP/1.0.
    if request.version < HttpVersion11 or any(name in request.headers for name in PROXY_HEADERS):
        return PROXY_BYTES_MAX
    return FETCH_BYTES_MAX if "Sec-Fetch-Mode" in request.headers else inf


# What all mutations have in common


class BatchParameters(Parameters, kw_only=True):
    request_id: RequestId = field(default="", name=REQUEST_ID)


class TransactionParameters(BatchParameters, kw_only=True):
    anchor: Anchor = field(default=0, name=ANCHOR)

    def identity_fields(self) -> Fields:
        if self.request_id and not self.anchor:
            raise anchor_missing(f"the header {ANCHOR}")
        return {"request_id": request_id_of(self.request_id), "anchor": self.anchor}


def anchor_missing(where: str) -> InvalidRequest:
    """The error for a request ID without an anchor. Without one, a retry after five minutes could be applied twice."""
    message = f"with {REQUEST_ID}, {where} is required. Take it from an earlier answer for the key, even a 404"
    return InvalidRequest(Reason.ANCHOR_INVALID, message)


class MutationParameters(TransactionParameters, kw_only=True):
    key: Key
    if_match: Annotated[
        str,
        text(
            "Write only if the record has this one ETag (quotes optional), or with `*` if it exists.",
            f"\\*|{VERSION}|{TAG}",
        ),
    ] = field(default="", name="If-Match")
    if_none_match: (
        Annotated[Literal["*"], Meta(description="A write takes only *: the record must not exist.")] | None
    ) = field(default=None, name="If-None-Match")

    def fields(self) -> Fields:
        choices = {
            "absent": bool(self.if_none_match) or None,
            "present": self.if_match == "*" or None,
            "version": None if self.if_match in ("", "*") else version_in(self.if_match),
        }
        condition = only_one(choices, Reason.CONDITION_INVALID, "If-Match and If-None-Match")
        return {"key": raw_bytes(self.key), "condition": condition or None, **self.identity_fields()}


class MutationModel(OperationModel, kw_only=True):
    if_absent: bool = False
    if_present: bool = False
    if_version: Version | None = None
    anchor: Version | None = None

    def fields(self) -> Fields:
        key, version = parse_bytes(self.key), self.if_version and int(self.if_version)
        choices = {"absent": self.if_absent or None, "present": self.if_present or None, "version": version}
        condition = only_one(choices, Reason.CONDITION_INVALID, "if_absent, if_present and if_version")
        return {"key": key, "anchor": int(self.anchor or 0), "condition": condition or None}


def ttl_ms(text: str) -> int:
    """Parse a TTL. It is 0 for a record that does not expire.

    >>> ttl_ms("1m30s"), ttl_ms("never")
    (90000, 0)
    """
    ttl = parse_ttl(text)
    return 0 if ttl is None else ceil(ttl / timedelta(milliseconds=1))


def milliseconds(ttl_s: float | None) -> int:
    return ceil((ttl_s or 0) * 1000)


class ResultJson(models.AnswerModel, kw_only=True):
    """The result of an operation: the `record` that was read, the `version` after a change, or an `error`."""

    key: models.Written | UnsetType = UNSET
    record: models.RecordJson | UnsetType = UNSET
    existed: bool | UnsetType = UNSET
    number: int | UnsetType = UNSET
    version: int | UnsetType = UNSET
    previous: models.RecordJson | UnsetType | None = UNSET
    anchor: int | UnsetType = UNSET
    error: models.ProblemJson | UnsetType = UNSET


def mutation_json(key: bytes, response: MutationResponse) -> ResultJson:
    existed, number = getattr(response, "existed", UNSET), getattr(response, "number", UNSET)
    return ResultJson(key=json_bytes(key), version=response.version, existed=existed, number=number)


async def mutate(call: RestCall, request: MutationRequest) -> ResultJson:
    response = await call.run(request)
    answer = mutation_json(request.key, response)
    call.headers.append((ANCHOR, str(response.header.log_time_ms)))
    if not isinstance(response, kv_pb2.DeleteResponse):
        call.headers.append(("ETag", tag_of(response.version)))
    if getattr(request, "return_previous", False):
        answer.previous = models.record_json(response.previous) if response.HasField("previous") else None
    if getattr(request, "return_record", False):
        answer.record = models.record_json(response.record)
    return answer


# The mutations


class DeleteParameters(MutationParameters, kw_only=True):
    return_previous: Annotated[bool, Meta(description="Include the record before the change.")] = False


class DeleteJson(MutationModel, kw_only=True, tag="delete"):
    """Delete a record. Succeeds if there is none."""

    def as_operation(self, _limits: Limits) -> kv_pb2.Operation:
        return kv_pb2.Operation(delete=self.fields())


async def delete(call: RestCall, given: DeleteParameters) -> ResultJson:
    """Delete a record.

    Succeeds if there is none.
    """
    return await mutate(call, kv_pb2.DeleteRequest(return_previous=given.return_previous, **given.fields()))


def list_of(item: str) -> str:
    return f"({item}(, ?{item})*)?"


class SetParameters(DeleteParameters, kw_only=True):
    ttl: Ttl = field(default=NEVER, name=TTL)
    keep_ttl: Annotated[
        bool, Meta(description=f"Keep the current expiration. {TTL} then applies only to a new record.")
    ] = False
    index: Annotated[
        str,
        text(
            "Index entries as percent-encoded NAME=VALUE. Use commas or repeat the header.",
            list_of(f"{NAME}={VALUE}*"),
            "city=Paris, tag=a%2Cb",
        ),
    ] = field(default="", name=INDEX)
    typed_index: Annotated[
        str,
        text(
            f"Index entries with a type: NAME=TYPE:VALUE, where TYPE is one of {', '.join(TypeName)}.",
            list_of(f"{NAME}=({'|'.join(TypeName)}):{VALUE}+"),
            "age=number:36",
        ),
    ] = field(default="", name=TYPED_INDEX)


class SetJson(MutationModel, kw_only=True, tag="set"):
    """Replace the value, the index entries and the TTL of a record. With `keep_ttl`, `ttl_s` is for new records.

    `indexes` maps each name to a value or an array of values.
    """

    value: models.Bytes
    indexes: dict[str, models.WrittenIndexValue | list[models.WrittenIndexValue]] = field(default_factory=dict)
    ttl_s: Seconds | None = None
    keep_ttl: bool = False

    def as_operation(self, limits: Limits) -> kv_pb2.Operation:
        fields = self.fields()
        entries = (
            (name, json_value(value))
            for name, values in self.indexes.items()
            for value in (values if isinstance(values, list) else (values,))
        )
        fields |= {"value": parse_bytes(self.value), "indexes": index_entries(entries, limits)}
        return kv_pb2.Operation(set={**fields, "ttl_ms": milliseconds(self.ttl_s), "keep_ttl": self.keep_ttl})


async def put(call: RestCall, given: SetParameters) -> ResultJson:
    """Store the body as the value of a record.

    This replaces its index entries, too, and its TTL unless `keep_ttl` is true.
    """
    texts = ((name, raw_bytes(value)) for name, value in entries_in(given.index))
    typed = ((name, typed_value(*value.split(":", 1))) for name, value in entries_in(given.typed_index))
    request = kv_pb2.SetRequest(
        value=call.body,
        indexes=index_entries(chain(texts, typed), call.limits),
        ttl_ms=ttl_ms(given.ttl),
        keep_ttl=given.keep_ttl,
        return_previous=given.return_previous,
        **given.fields(),
    )
    return await mutate(call, request)


def entries_in(header: str) -> Iterator[tuple[str, str]]:
    """The names and values in a list of NAME=VALUE."""
    for item in header.split(",") if header else ():
        name, _, value = item.strip().partition("=")
        yield index_name(unescape(name)), unescape(value)


def index_entries(entries: Iterator[tuple[str, IndexValue]], limits: Limits) -> list[kv_pb2.IndexEntry]:
    """Encode index entries, up to one more than the limit, so that the gateway refuses the mutation."""
    limited = islice(entries, limits.index_entries_max + 1)
    return [kv_pb2.IndexEntry(name=name, value=encode_index_value(value)) for name, value in limited]


class IncrementParameters(DeleteParameters, kw_only=True):
    by: Annotated[
        int,
        Meta(ge=models.INT64_MIN, le=models.INT64_MAX, description="The whole number to add (64 bits). Default: 1."),
    ] = 1
    ttl: Ttl = field(default=NEVER, name=TTL)


class IncrementJson(MutationModel, kw_only=True, tag="increment"):
    """Add to the number in a record. `ttl_s` is for new records."""

    by: Delta = 1
    ttl_s: Seconds | None = None

    def as_operation(self, _limits: Limits) -> kv_pb2.Operation:
        fields = self.fields()
        return kv_pb2.Operation(increment={**fields, "delta": int(self.by), "ttl_ms": milliseconds(self.ttl_s)})


async def increment(call: RestCall, given: IncrementParameters) -> ResultJson:
    """Add to the number in a record.

    A missing record counts as 0, and gets the TTL. An existing record keeps its own TTL.
    """
    fields = {**given.fields(), "delta": given.by, "ttl_ms": ttl_ms(given.ttl)}
    request = kv_pb2.IncrementRequest(return_previous=given.return_previous, **fields)
    return await mutate(call, request)


class TouchParameters(MutationParameters, kw_only=True):
    ttl: Ttl = field(name=TTL)


class TouchJson(MutationModel, kw_only=True, tag="touch"):
    """Replace the TTL of a record. null removes it."""

    ttl_s: Seconds | None

    def as_operation(self, _limits: Limits) -> kv_pb2.Operation:
        return kv_pb2.Operation(touch={**self.fields(), "ttl_ms": milliseconds(self.ttl_s)})


async def touch(call: RestCall, given: TouchParameters) -> ResultJson:
    """Replace or remove the TTL of a record."""
    return await mutate(call, kv_pb2.TouchRequest(ttl_ms=ttl_ms(given.ttl), **given.fields()))


class FilteredMutationParameters(MutationParameters, kw_only=True):
    if_matches: Annotated[str, Meta(description='Only if the record matches JSON such as {"open":true}.')] | None = None

    def fields(self) -> Fields:
        fields = super().fields()
        return fields if self.if_matches is None else with_filter(fields, raw_bytes(self.if_matches))


def with_filter(fields: Fields, filter_json: bytes) -> Fields:
    """The fields of a patch with a filter as its condition. Raises InvalidRequest."""
    if fields["condition"]:
        raise InvalidRequest(Reason.CONDITION_INVALID, "if_matches can't go with another condition")
    try:
        return {**fields, "condition": {"matches": filter_json.decode()}}
    except UnicodeDecodeError as error:
        raise malformed("if_matches is not UTF-8") from error


class PatchParameters(FilteredMutationParameters, kw_only=True):
    add: Annotated[
        str,
        text("Numbers to add: PATH=NUMBER, separated by commas.", "([^,]+=[^,=]+(,[^,]+=[^,=]+)*)?", "total=5"),
    ] = ""
    upsert: Annotated[bool, Meta(description=f"Create the record if it is missing, with the given {TTL}.")] = False
    ttl: Ttl = field(default=NEVER, name=TTL)
    return_record: Annotated[bool, Meta(description="Include the new record.")] = False
    literal_names: Annotated[bool, Meta(description="Store names such as $set or a.b as fields.")] = False


# Raw, so that no number passes a float.
JsonObject: TypeAlias = Annotated[Raw, Meta(extra_json_schema={"type": "object"})]
Amounts: TypeAlias = Annotated[
    dict[str, Annotated[Raw, Meta(extra_json_schema={"type": ["number", "string"]})]], Meta(max_length=SUMS_MAX)
]
Lists: TypeAlias = Annotated[
    dict[str, Annotated[Raw, Meta(extra_json_schema={"type": "array"})]], Meta(max_length=EDITS_MAX)
]
Filters: TypeAlias = Annotated[dict[str, JsonObject], Meta(max_length=EDITS_MAX)]
Bounds: TypeAlias = Annotated[
    dict[str, Annotated[Raw, Meta(extra_json_schema={"type": ["number", "string", "object"]})]],
    Meta(max_length=EDITS_MAX),
]


class ChangesJson(models.RequestModel, kw_only=True):
    """A JSON Merge Patch in `merge`, followed by edits in the order listed, each mapping dotted paths to operands.

    `ttl_s` applies to a new record, or to any record if `keep_ttl` is false. Names such as `$set` or `a.b` in `merge`
    need `literal_names`.
    """

    merge: JsonObject = field(default_factory=Raw)
    add: Amounts = field(default_factory=dict)
    remove: Lists = field(default_factory=dict)
    remove_where: Filters = field(default_factory=dict)
    append: Lists = field(default_factory=dict)
    add_missing: Lists = field(default_factory=dict)
    minimum: Bounds = field(default_factory=dict)
    maximum: Bounds = field(default_factory=dict)
    ttl_s: Seconds | None = None
    keep_ttl: bool = True
    literal_names: bool = False


if TYPE_CHECKING:

    class MutationWithChanges(MutationModel, ChangesJson): ...

else:  # a struct can inherit fields from only one base
    MutationWithChanges = defstruct(
        "MutationWithChanges", models.field_definitions(ChangesJson), bases=(MutationModel,), kw_only=True
    )


class PatchJson(MutationWithChanges, kw_only=True, tag="patch"):
    """Change fields of a JSON record, as described for `Changes`."""

    upsert: bool = False
    if_matches: JsonObject = field(default_factory=Raw)

    def as_operation(self, _limits: Limits) -> kv_pb2.Operation:
        fields = with_filter(self.fields(), bytes(self.if_matches)) if self.if_matches else self.fields()
        return kv_pb2.Operation(patch={**fields, **patch_fields(self), "upsert": self.upsert})


def edits_of(changes: ChangesJson | PatchJson) -> kv_pb2.Edits:
    """The edits of a patch. Paths are sorted, because all attempts must have the same fingerprint (P3)."""
    new_ttl_ms = None if changes.keep_ttl else milliseconds(changes.ttl_s)
    edits = kv_pb2.Edits(merge=bytes(changes.merge), new_ttl_ms=new_ttl_ms, literal_names=changes.literal_names)
    for kind in NAMED_KINDS:
        operands: dict[str, Raw] = getattr(changes, kind.name.lower())
        for path in sorted(operands):
            operand = bytes(operands[path])
            add_edit(edits, kind, path, operand, compared=operand)
    return edits


def patch_fields(changes: ChangesJson | PatchJson) -> Fields:
    """The fields of a PatchRequest. A merge with sums of numbers needs no `edits`, and a retry keeps that form."""
    edits = edits_of(changes)
    fields: Fields = {"ttl_ms": milliseconds(changes.ttl_s) if changes.keep_ttl else 0}
    has_edits = any(each.kind != kv_pb2.EDIT_KIND_ADD or each.operand.startswith(b'"') for each in edits.fields)
    if has_edits or not changes.keep_ttl:
        return {**fields, "edits": edits}
    add = {each.path: each.operand.decode(errors="replace") for each in edits.fields}
    return {**fields, "merge": edits.merge, "add": add, "literal_names": edits.literal_names}


class EditParameters(FilteredMutationParameters, kw_only=True):
    upsert: Annotated[bool, Meta(description="Create the record if it is missing, with the given `ttl_s`.")] = False
    return_record: Annotated[bool, Meta(description="Include the new record.")] = False


async def edit(call: RestCall, given: EditParameters) -> ResultJson:
    """Update fields of a JSON record, including lists, minimums and maximums, or its TTL."""
    body = decode_json(call.body, ChangesJson, "the body")
    own: Fields = {"upsert": given.upsert, "return_record": given.return_record}
    return await mutate(call, kv_pb2.PatchRequest(**patch_fields(body), **own, **given.fields()))


async def patch(call: RestCall, given: PatchParameters) -> ResultJson:
    """Change some fields of a JSON record.

    The body is a JSON Merge Patch (RFC 7396), and may be empty if `add` is not. The record keeps its TTL and its
    explicit index entries.
    """
    items = [item.rpartition("=") for item in given.add.split(",")] if given.add else []
    if len(add := {path: number for path, _, number in items}) < len(items):
        raise InvalidRequest(Reason.PATCH_INVALID, "the query parameter add names a path twice")
    own: Fields = {"upsert": given.upsert, "ttl_ms": ttl_ms(given.ttl), "return_record": given.return_record}
    try:
        request = kv_pb2.PatchRequest(
            merge=call.body, add=add, literal_names=given.literal_names, **own, **given.fields()
        )
    except UnicodeError as error:
        raise malformed("the query parameter add has bytes that are not UTF-8") from error
    return await mutate(call, request)


AnyOperation: TypeAlias = GetJson | SetJson | DeleteJson | IncrementJson | TouchJson | PatchJson

RECORD_HEADERS: Final = ("ETag", ANCHOR, CREATE_VERSION, TTL, INDEX, TYPED_INDEX, BEHIND)
ROUTES: Final = (
    Route("GET", "/v1/kv/{key}", "Get", get, headers=RECORD_HEADERS),
    Route("HEAD", "/v1/kv/{key}", "Get", get, headers=RECORD_HEADERS),
    Route("PUT", "/v1/kv/{key}", "Set", put, body=bytes, headers=("ETag", ANCHOR)),
    Route("PATCH", "/v1/kv/{key}", "Patch", patch, body=bytes, headers=("ETag", ANCHOR)),
    Route("DELETE", "/v1/kv/{key}", "Delete", delete, headers=(ANCHOR,)),
    Route("POST", "/v1/increment/{key}", "Increment", increment, headers=("ETag", ANCHOR)),
    Route("POST", "/v1/patch/{key}", "Patch", edit, body=ChangesJson, headers=("ETag", ANCHOR)),
    Route("POST", "/v1/touch/{key}", "Touch", touch, headers=("ETag", ANCHOR)),
)
