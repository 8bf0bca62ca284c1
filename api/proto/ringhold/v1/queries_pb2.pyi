from ringhold.api.proto.ringhold.v1 import aggregates_pb2 as _aggregates_pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2 as _kv_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Criteria(_message.Message):
    __slots__ = ("filter", "prefix", "hash_tag", "allow_scan", "assumed_indexes", "as_written")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    HASH_TAG_FIELD_NUMBER: _ClassVar[int]
    ALLOW_SCAN_FIELD_NUMBER: _ClassVar[int]
    ASSUMED_INDEXES_FIELD_NUMBER: _ClassVar[int]
    AS_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    filter: str
    prefix: bytes
    hash_tag: bytes
    allow_scan: bool
    assumed_indexes: _containers.RepeatedScalarFieldContainer[int]
    as_written: bool
    def __init__(self, filter: _Optional[str] = ..., prefix: _Optional[bytes] = ..., hash_tag: _Optional[bytes] = ..., allow_scan: bool = ..., assumed_indexes: _Optional[_Iterable[int]] = ..., as_written: bool = ...) -> None: ...

class QueryRequest(_message.Message):
    __slots__ = ("criteria", "order_by", "limit", "page_token", "count_only", "explain", "consistency", "fields", "offset", "with_read_token", "own_writes", "stored_format", "start_at", "reversed", "walk", "shares", "sort_fields", "never_sort", "sorted_limit", "sort_id", "counted_order")
    CRITERIA_FIELD_NUMBER: _ClassVar[int]
    ORDER_BY_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    COUNT_ONLY_FIELD_NUMBER: _ClassVar[int]
    EXPLAIN_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    WITH_READ_TOKEN_FIELD_NUMBER: _ClassVar[int]
    OWN_WRITES_FIELD_NUMBER: _ClassVar[int]
    STORED_FORMAT_FIELD_NUMBER: _ClassVar[int]
    START_AT_FIELD_NUMBER: _ClassVar[int]
    REVERSED_FIELD_NUMBER: _ClassVar[int]
    WALK_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELDS_FIELD_NUMBER: _ClassVar[int]
    NEVER_SORT_FIELD_NUMBER: _ClassVar[int]
    SORTED_LIMIT_FIELD_NUMBER: _ClassVar[int]
    SORT_ID_FIELD_NUMBER: _ClassVar[int]
    COUNTED_ORDER_FIELD_NUMBER: _ClassVar[int]
    criteria: Criteria
    order_by: _containers.RepeatedScalarFieldContainer[str]
    limit: int
    page_token: bytes
    count_only: bool
    explain: bool
    consistency: _kv_pb2.Consistency
    fields: _containers.RepeatedScalarFieldContainer[str]
    offset: int
    with_read_token: bool
    own_writes: _containers.RepeatedCompositeFieldContainer[OwnWrite]
    stored_format: int
    start_at: bytes
    reversed: bool
    walk: bool
    shares: int
    sort_fields: _containers.RepeatedScalarFieldContainer[str]
    never_sort: bool
    sorted_limit: int
    sort_id: bytes
    counted_order: str
    def __init__(self, criteria: _Optional[_Union[Criteria, _Mapping]] = ..., order_by: _Optional[_Iterable[str]] = ..., limit: _Optional[int] = ..., page_token: _Optional[bytes] = ..., count_only: bool = ..., explain: bool = ..., consistency: _Optional[_Union[_kv_pb2.Consistency, str]] = ..., fields: _Optional[_Iterable[str]] = ..., offset: _Optional[int] = ..., with_read_token: bool = ..., own_writes: _Optional[_Iterable[_Union[OwnWrite, _Mapping]]] = ..., stored_format: _Optional[int] = ..., start_at: _Optional[bytes] = ..., reversed: bool = ..., walk: bool = ..., shares: _Optional[int] = ..., sort_fields: _Optional[_Iterable[str]] = ..., never_sort: bool = ..., sorted_limit: _Optional[int] = ..., sort_id: _Optional[bytes] = ..., counted_order: _Optional[str] = ...) -> None: ...

class OwnWrite(_message.Message):
    __slots__ = ("key", "value")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ...) -> None: ...

class QueryResponse(_message.Message):
    __slots__ = ("records", "count", "next_page_token", "previous_page_token", "examined", "explanation", "topology_epoch", "stale", "behind_ms", "inexact", "skipped", "read_token", "last_ticket", "examined_keys", "stored", "first_page_token", "walked", "share", "offers_shares", "claims", "join_offer", "warnings", "order_readings")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    EXPLANATION_FIELD_NUMBER: _ClassVar[int]
    TOPOLOGY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    INEXACT_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    READ_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LAST_TICKET_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_KEYS_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    FIRST_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WALKED_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    OFFERS_SHARES_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    JOIN_OFFER_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    ORDER_READINGS_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[_kv_pb2.Record]
    count: int
    next_page_token: bytes
    previous_page_token: bytes
    examined: int
    explanation: _kv_pb2.QueryExplanation
    topology_epoch: int
    stale: bool
    behind_ms: int
    inexact: bool
    skipped: int
    read_token: bytes
    last_ticket: int
    examined_keys: _containers.RepeatedScalarFieldContainer[bytes]
    stored: _kv_pb2.StoredMatches
    first_page_token: bytes
    walked: _kv_pb2.WalkedKeys
    share: _kv_pb2.PageShare
    offers_shares: bool
    claims: _kv_pb2.IndexClaims
    join_offer: bytes
    warnings: _containers.RepeatedScalarFieldContainer[str]
    order_readings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, records: _Optional[_Iterable[_Union[_kv_pb2.Record, _Mapping]]] = ..., count: _Optional[int] = ..., next_page_token: _Optional[bytes] = ..., previous_page_token: _Optional[bytes] = ..., examined: _Optional[int] = ..., explanation: _Optional[_Union[_kv_pb2.QueryExplanation, _Mapping]] = ..., topology_epoch: _Optional[int] = ..., stale: bool = ..., behind_ms: _Optional[int] = ..., inexact: bool = ..., skipped: _Optional[int] = ..., read_token: _Optional[bytes] = ..., last_ticket: _Optional[int] = ..., examined_keys: _Optional[_Iterable[bytes]] = ..., stored: _Optional[_Union[_kv_pb2.StoredMatches, _Mapping]] = ..., first_page_token: _Optional[bytes] = ..., walked: _Optional[_Union[_kv_pb2.WalkedKeys, _Mapping]] = ..., share: _Optional[_Union[_kv_pb2.PageShare, _Mapping]] = ..., offers_shares: bool = ..., claims: _Optional[_Union[_kv_pb2.IndexClaims, _Mapping]] = ..., join_offer: _Optional[bytes] = ..., warnings: _Optional[_Iterable[str]] = ..., order_readings: _Optional[_Iterable[str]] = ...) -> None: ...

class AggregateRequest(_message.Message):
    __slots__ = ("criteria", "aggregation", "page_token", "merges_rivals")
    CRITERIA_FIELD_NUMBER: _ClassVar[int]
    AGGREGATION_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    MERGES_RIVALS_FIELD_NUMBER: _ClassVar[int]
    criteria: Criteria
    aggregation: _aggregates_pb2.Aggregation
    page_token: bytes
    merges_rivals: bool
    def __init__(self, criteria: _Optional[_Union[Criteria, _Mapping]] = ..., aggregation: _Optional[_Union[_aggregates_pb2.Aggregation, _Mapping]] = ..., page_token: _Optional[bytes] = ..., merges_rivals: bool = ...) -> None: ...

class AggregateResponse(_message.Message):
    __slots__ = ("parts", "next_page_token", "examined")
    PARTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    parts: _containers.RepeatedCompositeFieldContainer[_aggregates_pb2.AggregatePart]
    next_page_token: bytes
    examined: int
    def __init__(self, parts: _Optional[_Iterable[_Union[_aggregates_pb2.AggregatePart, _Mapping]]] = ..., next_page_token: _Optional[bytes] = ..., examined: _Optional[int] = ...) -> None: ...

class PatchMatchesRequest(_message.Message):
    __slots__ = ("criteria", "edits", "page_token", "dry_run", "only_keys")
    CRITERIA_FIELD_NUMBER: _ClassVar[int]
    EDITS_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    ONLY_KEYS_FIELD_NUMBER: _ClassVar[int]
    criteria: Criteria
    edits: _kv_pb2.Edits
    page_token: bytes
    dry_run: bool
    only_keys: bool
    def __init__(self, criteria: _Optional[_Union[Criteria, _Mapping]] = ..., edits: _Optional[_Union[_kv_pb2.Edits, _Mapping]] = ..., page_token: _Optional[bytes] = ..., dry_run: bool = ..., only_keys: bool = ...) -> None: ...

class PatchMatchesResponse(_message.Message):
    __slots__ = ("count", "next_page_token", "left", "page_id")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    PAGE_ID_FIELD_NUMBER: _ClassVar[int]
    count: int
    next_page_token: bytes
    left: _containers.RepeatedCompositeFieldContainer[LeftRecord]
    page_id: bytes
    def __init__(self, count: _Optional[int] = ..., next_page_token: _Optional[bytes] = ..., left: _Optional[_Iterable[_Union[LeftRecord, _Mapping]]] = ..., page_id: _Optional[bytes] = ...) -> None: ...

class LeftRecord(_message.Message):
    __slots__ = ("key", "error", "anchor")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    error: _kv_pb2.OperationError
    anchor: int
    def __init__(self, key: _Optional[bytes] = ..., error: _Optional[_Union[_kv_pb2.OperationError, _Mapping]] = ..., anchor: _Optional[int] = ...) -> None: ...

class PatchFirstRequest(_message.Message):
    __slots__ = ("criteria", "order_by", "edits", "request_id", "anchor", "skip_locked")
    CRITERIA_FIELD_NUMBER: _ClassVar[int]
    ORDER_BY_FIELD_NUMBER: _ClassVar[int]
    EDITS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    SKIP_LOCKED_FIELD_NUMBER: _ClassVar[int]
    criteria: Criteria
    order_by: _containers.RepeatedScalarFieldContainer[str]
    edits: _kv_pb2.Edits
    request_id: bytes
    anchor: int
    skip_locked: bool
    def __init__(self, criteria: _Optional[_Union[Criteria, _Mapping]] = ..., order_by: _Optional[_Iterable[str]] = ..., edits: _Optional[_Union[_kv_pb2.Edits, _Mapping]] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., skip_locked: bool = ...) -> None: ...

class PatchFirstResponse(_message.Message):
    __slots__ = ("record", "header", "warnings")
    RECORD_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    record: _kv_pb2.Record
    header: _kv_pb2.Header
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, record: _Optional[_Union[_kv_pb2.Record, _Mapping]] = ..., header: _Optional[_Union[_kv_pb2.Header, _Mapping]] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class DeleteByCriteriaRequest(_message.Message):
    __slots__ = ("criteria", "page_token")
    CRITERIA_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    criteria: Criteria
    page_token: bytes
    def __init__(self, criteria: _Optional[_Union[Criteria, _Mapping]] = ..., page_token: _Optional[bytes] = ...) -> None: ...

class DeleteByCriteriaResponse(_message.Message):
    __slots__ = ("count", "next_page_token")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    count: int
    next_page_token: bytes
    def __init__(self, count: _Optional[int] = ..., next_page_token: _Optional[bytes] = ...) -> None: ...
