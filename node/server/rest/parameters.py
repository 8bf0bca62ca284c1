"""What each route takes from the path, the query and the headers. api/openapi.json is made from these classes.

A field whose name on the wire begins with a capital letter is a header. The one that the route's path names is a part
of the path. All others are query parameters. A byte that is not UTF-8 is a surrogate, as in `os.fsdecode`.
"""

from typing import Annotated, Literal, TypeAlias

from msgspec import Meta, Struct, field

from ....api.durations import DURATION, NEVER
from ....api.json_forms import TypeName
from .etags import TAG, VERSION
from .models import INT64_MAX, INT64_MIN, Token

ANCHOR = "Ringhold-Anchor"
BEHIND = "Ringhold-Behind"
CLUSTER_ID = "Ringhold-Cluster-Id"
CREATE_VERSION = "Ringhold-Create-Version"
INDEX = "Ringhold-Index"
REQUEST_ID = "Ringhold-Request-Id"
TIMEOUT = "Ringhold-Timeout"
TTL = "Ringhold-TTL"
TYPED_INDEX = "Ringhold-Typed-Index"

NAME = r"([!-$&-+\x2d-<>-~]|%[0-9A-Fa-f]{2})+"
"""Escapes, and visible ASCII characters except for `,` and `=`. Clients do not agree on the encoding of others."""
VALUE = r"([!-$&-+\x2d-~]|%[0-9A-Fa-f]{2})"


def text(description: str, pattern: str, *examples: str) -> Meta:
    return Meta(description=description, pattern=f"^({pattern})$", examples=list(examples) or None)


def list_of(item: str) -> str:
    return f"({item}(, ?{item})*)?"


Key: TypeAlias = Annotated[str, Meta(min_length=1, description="The key: at least one byte, percent-encoded.")]
IndexName: TypeAlias = Annotated[str, Meta(min_length=1, description="The name of the index, percent-encoded.")]
Stale: TypeAlias = Annotated[bool, Meta(description="Read from any replica. The newest writes may be missing.")]
ValueType: TypeAlias = Annotated[TypeName, Meta(description="The type of the index values, unless they are texts.")]
PageToken: TypeAlias = Annotated[Token, Meta(description="`next_page_token` of the previous answer.")]
RequestId: TypeAlias = Annotated[
    str, text("Up to 64 bytes in hexadecimal digits, or a UUID.", "[0-9a-fA-F]{2}(-?[0-9a-fA-F]{2}){0,67}")
]
Anchor: TypeAlias = Annotated[
    int, Meta(ge=1, le=INT64_MAX, description="The number in this header of an earlier answer for the same key.")
]
Ttl: TypeAlias = Annotated[
    str, text("When the record expires: 500ms, 2s, 5m, 1h, 7d, or never.", f"{NEVER}|{DURATION}")
]
EntityTags: TypeAlias = Annotated[str, Meta(description="ETags, or *.")]


class Parameters(Struct, kw_only=True):
    """Those of every route that reads or changes data."""

    timeout: Annotated[str, text("The time limit: 500ms, 2s or 1m.", DURATION)] = field(default="", name=TIMEOUT)
    cluster_id: Annotated[str, Meta(description="Refuse the request unless the node is in this cluster.")] = field(
        default="", name=CLUSTER_ID
    )


class GetParameters(Parameters, kw_only=True):
    key: Key
    stale: Stale = False
    output: Annotated[Literal["raw", "json"], Meta(description="`raw` is the value, `json` the whole record.")] = "raw"
    index_headers: (
        Annotated[bool, Meta(description="Send the index entries as headers. By default, unless they are too large.")]
        | None
    ) = None
    if_match: EntityTags = field(default="", name="If-Match")
    if_none_match: EntityTags = field(default="", name="If-None-Match")


class BatchParameters(Parameters, kw_only=True):
    request_id: RequestId = field(default="", name=REQUEST_ID)


class TransactionParameters(BatchParameters, kw_only=True):
    anchor: Anchor = field(default=0, name=ANCHOR)


class MutationParameters(TransactionParameters, kw_only=True):
    key: Key
    if_match: Annotated[
        str,
        text('Only if the record has this one ETag, such as "17", or with * if it exists.', f"\\*|{VERSION}|{TAG}"),
    ] = field(default="", name="If-Match")
    if_none_match: (
        Annotated[Literal["*"], Meta(description="A write takes only *: there must be no record.")] | None
    ) = field(default=None, name="If-None-Match")


class DeleteParameters(MutationParameters, kw_only=True):
    return_previous: Annotated[bool, Meta(description="Include the record before the change.")] = False


class SetParameters(DeleteParameters, kw_only=True):
    ttl: Ttl = field(default=NEVER, name=TTL)
    keep_ttl: Annotated[bool, Meta(description=f"Keep the expiry of a record. {TTL} is then for a new one.")] = False
    index: Annotated[
        str,
        text(
            "Index entries: NAME=VALUE, percent-encoded, separated by commas.",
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


class IncrementParameters(DeleteParameters, kw_only=True):
    by: Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX, description="The whole number to add, of 64 bits.")] = 1
    ttl: Ttl = field(default=NEVER, name=TTL)


class TouchParameters(MutationParameters, kw_only=True):
    ttl: Ttl = field(name=TTL)


class ResolveParameters(Parameters, kw_only=True):
    key: Key
    request_id: RequestId = field(name=REQUEST_ID)
    anchor: Annotated[int, Meta(ge=1, le=INT64_MAX, description="The anchor of the mutation.")] = field(name=ANCHOR)


class PageParameters(Parameters, kw_only=True):
    page_token: PageToken = ""


class RangeParameters(PageParameters, kw_only=True):
    prefix: Annotated[str, Meta(description="Select what begins with this.")] | None = None
    start: Annotated[str, Meta(description="The start of a range. It is included.")] | None = field(
        default=None, name="from"
    )
    end: Annotated[str, Meta(description="The end of a range. It is not included.")] | None = field(
        default=None, name="to"
    )


class DeleteRangeParameters(RangeParameters, kw_only=True):
    all: Annotated[bool, Meta(description="Required to select all keys.")] = False
    dry_run: Annotated[bool, Meta(description="Only count the records.")] = False


class CountParameters(RangeParameters, kw_only=True):
    stale: Stale = False


Descending: TypeAlias = Annotated[bool, Meta(description="Reverse the order.")]
Limit: TypeAlias = Annotated[
    int, Meta(ge=0, le=2**32 - 1, description="The size of a page. If omitted or 0, it is 100.")
]
AllowPartial: TypeAlias = Annotated[bool, Meta(description="List partitions that don't answer, instead of failing.")]


class ScanParameters(CountParameters, kw_only=True):
    desc: Descending = False
    limit: Limit = 0
    allow_partial: AllowPartial = False
    keys_only: Annotated[bool, Meta(description="Leave out everything but the keys.")] = False


class MatchParameters(CountParameters, kw_only=True):
    name: IndexName
    eq: Annotated[str, Meta(description="Select this index value.")] | None = None
    type: ValueType | None = None
    where: Annotated[str, Meta(description="Conditions on other indexes, as a JSON array.")] | None = None


class QueryParameters(MatchParameters, kw_only=True):
    desc: Descending = False
    limit: Limit = 0
    allow_partial: AllowPartial = False
    values: Annotated[bool, Meta(description="Include the record of each match.")] = False


class WatchParameters(Parameters, kw_only=True):
    key: Annotated[str, Meta(description="Select this key.")] | None = None
    prefix: Annotated[str, Meta(description="Select the keys that begin with this.")] | None = None
    index: Annotated[str, Meta(description="Select the records that have the value `eq` in this index.")] | None = None
    eq: Annotated[str, Meta(description="The value in `index`.")] | None = None
    type: ValueType | None = None
    with_previous: Annotated[bool, Meta(description="Include the record before each change.")] = False
    after: Annotated[Token, Meta(description="The id of an event. If omitted, the watch begins now.")] = ""
    duration: Annotated[str, text("End the stream this long after it has begun, such as 30s.", DURATION)] = ""
    last_event_id: Annotated[Token, Meta(description="The id of the last event. Replaces `after`.")] = field(
        default="", name="Last-Event-ID"
    )
