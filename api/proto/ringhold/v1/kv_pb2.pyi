from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Consistency(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSISTENCY_UNSPECIFIED: _ClassVar[Consistency]
    CONSISTENCY_LINEARIZABLE: _ClassVar[Consistency]
    CONSISTENCY_STALE: _ClassVar[Consistency]

class EditKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EDIT_KIND_UNSPECIFIED: _ClassVar[EditKind]
    EDIT_KIND_ADD: _ClassVar[EditKind]
    EDIT_KIND_REMOVE: _ClassVar[EditKind]
    EDIT_KIND_REMOVE_WHERE: _ClassVar[EditKind]
    EDIT_KIND_APPEND: _ClassVar[EditKind]
    EDIT_KIND_ADD_MISSING: _ClassVar[EditKind]
    EDIT_KIND_MINIMUM: _ClassVar[EditKind]
    EDIT_KIND_MAXIMUM: _ClassVar[EditKind]

class ChangeKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHANGE_KIND_UNSPECIFIED: _ClassVar[ChangeKind]
    CHANGE_KIND_SET: _ClassVar[ChangeKind]
    CHANGE_KIND_DELETE: _ClassVar[ChangeKind]
    CHANGE_KIND_EXPIRE: _ClassVar[ChangeKind]

class Operator(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OPERATOR_UNSPECIFIED: _ClassVar[Operator]
    OPERATOR_LESS: _ClassVar[Operator]
    OPERATOR_LESS_OR_EQUAL: _ClassVar[Operator]
    OPERATOR_GREATER: _ClassVar[Operator]
    OPERATOR_GREATER_OR_EQUAL: _ClassVar[Operator]
    OPERATOR_EQUAL: _ClassVar[Operator]
    OPERATOR_NOT_EQUAL: _ClassVar[Operator]

class RequestOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REQUEST_OUTCOME_UNSPECIFIED: _ClassVar[RequestOutcome]
    REQUEST_OUTCOME_APPLIED: _ClassVar[RequestOutcome]
    REQUEST_OUTCOME_ABORTED: _ClassVar[RequestOutcome]
    REQUEST_OUTCOME_UNKNOWN: _ClassVar[RequestOutcome]
CONSISTENCY_UNSPECIFIED: Consistency
CONSISTENCY_LINEARIZABLE: Consistency
CONSISTENCY_STALE: Consistency
EDIT_KIND_UNSPECIFIED: EditKind
EDIT_KIND_ADD: EditKind
EDIT_KIND_REMOVE: EditKind
EDIT_KIND_REMOVE_WHERE: EditKind
EDIT_KIND_APPEND: EditKind
EDIT_KIND_ADD_MISSING: EditKind
EDIT_KIND_MINIMUM: EditKind
EDIT_KIND_MAXIMUM: EditKind
CHANGE_KIND_UNSPECIFIED: ChangeKind
CHANGE_KIND_SET: ChangeKind
CHANGE_KIND_DELETE: ChangeKind
CHANGE_KIND_EXPIRE: ChangeKind
OPERATOR_UNSPECIFIED: Operator
OPERATOR_LESS: Operator
OPERATOR_LESS_OR_EQUAL: Operator
OPERATOR_GREATER: Operator
OPERATOR_GREATER_OR_EQUAL: Operator
OPERATOR_EQUAL: Operator
OPERATOR_NOT_EQUAL: Operator
REQUEST_OUTCOME_UNSPECIFIED: RequestOutcome
REQUEST_OUTCOME_APPLIED: RequestOutcome
REQUEST_OUTCOME_ABORTED: RequestOutcome
REQUEST_OUTCOME_UNKNOWN: RequestOutcome

class Header(_message.Message):
    __slots__ = ("partition", "topology_epoch", "log_time_ms", "stale", "behind_ms")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    TOPOLOGY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    partition: int
    topology_epoch: int
    log_time_ms: int
    stale: bool
    behind_ms: int
    def __init__(self, partition: _Optional[int] = ..., topology_epoch: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., stale: bool = ..., behind_ms: _Optional[int] = ...) -> None: ...

class IndexEntry(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class Record(_message.Message):
    __slots__ = ("key", "value", "version", "create_version", "indexes", "ttl_ms")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CREATE_VERSION_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    version: int
    create_version: int
    indexes: _containers.RepeatedCompositeFieldContainer[IndexEntry]
    ttl_ms: int
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., version: _Optional[int] = ..., create_version: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[IndexEntry, _Mapping]]] = ..., ttl_ms: _Optional[int] = ...) -> None: ...

class GetRequest(_message.Message):
    __slots__ = ("key", "consistency")
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    consistency: Consistency
    def __init__(self, key: _Optional[bytes] = ..., consistency: _Optional[_Union[Consistency, str]] = ...) -> None: ...

class GetResponse(_message.Message):
    __slots__ = ("value", "version", "create_version", "indexes", "header", "ttl_ms", "last_ticket", "version_may_return")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CREATE_VERSION_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_TICKET_FIELD_NUMBER: _ClassVar[int]
    VERSION_MAY_RETURN_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    version: int
    create_version: int
    indexes: _containers.RepeatedCompositeFieldContainer[IndexEntry]
    header: Header
    ttl_ms: int
    last_ticket: int
    version_may_return: bool
    def __init__(self, value: _Optional[bytes] = ..., version: _Optional[int] = ..., create_version: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[IndexEntry, _Mapping]]] = ..., header: _Optional[_Union[Header, _Mapping]] = ..., ttl_ms: _Optional[int] = ..., last_ticket: _Optional[int] = ..., version_may_return: bool = ...) -> None: ...

class Condition(_message.Message):
    __slots__ = ("absent", "present", "version", "wrapped", "matches")
    ABSENT_FIELD_NUMBER: _ClassVar[int]
    PRESENT_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    WRAPPED_FIELD_NUMBER: _ClassVar[int]
    MATCHES_FIELD_NUMBER: _ClassVar[int]
    absent: bool
    present: bool
    version: int
    wrapped: Condition
    matches: str
    def __init__(self, absent: bool = ..., present: bool = ..., version: _Optional[int] = ..., wrapped: _Optional[_Union[Condition, _Mapping]] = ..., matches: _Optional[str] = ...) -> None: ...

class SetRequest(_message.Message):
    __slots__ = ("key", "value", "indexes", "request_id", "anchor", "condition", "ttl_ms", "return_previous", "keep_ttl")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    RETURN_PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    KEEP_TTL_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    indexes: _containers.RepeatedCompositeFieldContainer[IndexEntry]
    request_id: bytes
    anchor: int
    condition: Condition
    ttl_ms: int
    return_previous: bool
    keep_ttl: bool
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., indexes: _Optional[_Iterable[_Union[IndexEntry, _Mapping]]] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ..., ttl_ms: _Optional[int] = ..., return_previous: bool = ..., keep_ttl: bool = ...) -> None: ...

class SetResponse(_message.Message):
    __slots__ = ("version", "header", "previous")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    version: int
    header: Header
    previous: Record
    def __init__(self, version: _Optional[int] = ..., header: _Optional[_Union[Header, _Mapping]] = ..., previous: _Optional[_Union[Record, _Mapping]] = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("key", "request_id", "anchor", "condition", "return_previous")
    KEY_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    RETURN_PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    request_id: bytes
    anchor: int
    condition: Condition
    return_previous: bool
    def __init__(self, key: _Optional[bytes] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ..., return_previous: bool = ...) -> None: ...

class DeleteResponse(_message.Message):
    __slots__ = ("existed", "version", "header", "previous")
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    existed: bool
    version: int
    header: Header
    previous: Record
    def __init__(self, existed: bool = ..., version: _Optional[int] = ..., header: _Optional[_Union[Header, _Mapping]] = ..., previous: _Optional[_Union[Record, _Mapping]] = ...) -> None: ...

class IncrementRequest(_message.Message):
    __slots__ = ("key", "delta", "request_id", "anchor", "condition", "return_previous", "ttl_ms")
    KEY_FIELD_NUMBER: _ClassVar[int]
    DELTA_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    RETURN_PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    delta: int
    request_id: bytes
    anchor: int
    condition: Condition
    return_previous: bool
    ttl_ms: int
    def __init__(self, key: _Optional[bytes] = ..., delta: _Optional[int] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ..., return_previous: bool = ..., ttl_ms: _Optional[int] = ...) -> None: ...

class IncrementResponse(_message.Message):
    __slots__ = ("number", "version", "header", "previous")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    number: int
    version: int
    header: Header
    previous: Record
    def __init__(self, number: _Optional[int] = ..., version: _Optional[int] = ..., header: _Optional[_Union[Header, _Mapping]] = ..., previous: _Optional[_Union[Record, _Mapping]] = ...) -> None: ...

class TouchRequest(_message.Message):
    __slots__ = ("key", "ttl_ms", "request_id", "anchor", "condition")
    KEY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    ttl_ms: int
    request_id: bytes
    anchor: int
    condition: Condition
    def __init__(self, key: _Optional[bytes] = ..., ttl_ms: _Optional[int] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ...) -> None: ...

class TouchResponse(_message.Message):
    __slots__ = ("version", "header")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    version: int
    header: Header
    def __init__(self, version: _Optional[int] = ..., header: _Optional[_Union[Header, _Mapping]] = ...) -> None: ...

class PatchRequest(_message.Message):
    __slots__ = ("key", "merge", "add", "request_id", "anchor", "condition", "upsert", "ttl_ms", "return_record", "edits", "literal_names")
    class AddEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    KEY_FIELD_NUMBER: _ClassVar[int]
    MERGE_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    UPSERT_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    RETURN_RECORD_FIELD_NUMBER: _ClassVar[int]
    EDITS_FIELD_NUMBER: _ClassVar[int]
    LITERAL_NAMES_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    merge: bytes
    add: _containers.ScalarMap[str, str]
    request_id: bytes
    anchor: int
    condition: Condition
    upsert: bool
    ttl_ms: int
    return_record: bool
    edits: Edits
    literal_names: bool
    def __init__(self, key: _Optional[bytes] = ..., merge: _Optional[bytes] = ..., add: _Optional[_Mapping[str, str]] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ..., upsert: bool = ..., ttl_ms: _Optional[int] = ..., return_record: bool = ..., edits: _Optional[_Union[Edits, _Mapping]] = ..., literal_names: bool = ...) -> None: ...

class Edits(_message.Message):
    __slots__ = ("merge", "fields", "new_ttl_ms", "literal_names", "forms")
    MERGE_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    NEW_TTL_MS_FIELD_NUMBER: _ClassVar[int]
    LITERAL_NAMES_FIELD_NUMBER: _ClassVar[int]
    FORMS_FIELD_NUMBER: _ClassVar[int]
    merge: bytes
    fields: _containers.RepeatedCompositeFieldContainer[Edit]
    new_ttl_ms: int
    literal_names: bool
    forms: _containers.RepeatedCompositeFieldContainer[FieldForm]
    def __init__(self, merge: _Optional[bytes] = ..., fields: _Optional[_Iterable[_Union[Edit, _Mapping]]] = ..., new_ttl_ms: _Optional[int] = ..., literal_names: bool = ..., forms: _Optional[_Iterable[_Union[FieldForm, _Mapping]]] = ...) -> None: ...

class FieldForm(_message.Message):
    __slots__ = ("path", "store_null", "round_to_double", "omit_default")
    PATH_FIELD_NUMBER: _ClassVar[int]
    STORE_NULL_FIELD_NUMBER: _ClassVar[int]
    ROUND_TO_DOUBLE_FIELD_NUMBER: _ClassVar[int]
    OMIT_DEFAULT_FIELD_NUMBER: _ClassVar[int]
    path: str
    store_null: bool
    round_to_double: bool
    omit_default: bytes
    def __init__(self, path: _Optional[str] = ..., store_null: bool = ..., round_to_double: bool = ..., omit_default: _Optional[bytes] = ...) -> None: ...

class Edit(_message.Message):
    __slots__ = ("kind", "path", "operand", "strict", "converting_operand")
    KIND_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    OPERAND_FIELD_NUMBER: _ClassVar[int]
    STRICT_FIELD_NUMBER: _ClassVar[int]
    CONVERTING_OPERAND_FIELD_NUMBER: _ClassVar[int]
    kind: EditKind
    path: str
    operand: bytes
    strict: bool
    converting_operand: bytes
    def __init__(self, kind: _Optional[_Union[EditKind, str]] = ..., path: _Optional[str] = ..., operand: _Optional[bytes] = ..., strict: bool = ..., converting_operand: _Optional[bytes] = ...) -> None: ...

class PatchResponse(_message.Message):
    __slots__ = ("version", "header", "record")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    version: int
    header: Header
    record: Record
    def __init__(self, version: _Optional[int] = ..., header: _Optional[_Union[Header, _Mapping]] = ..., record: _Optional[_Union[Record, _Mapping]] = ...) -> None: ...

class Range(_message.Message):
    __slots__ = ("start", "end")
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    start: bytes
    end: bytes
    def __init__(self, start: _Optional[bytes] = ..., end: _Optional[bytes] = ...) -> None: ...

class FieldValue(_message.Message):
    __slots__ = ("value",)
    VALUE_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    def __init__(self, value: _Optional[bytes] = ...) -> None: ...

class FieldSelection(_message.Message):
    __slots__ = ("any_of", "prefix", "range", "range_after")
    class AnyOf(_message.Message):
        __slots__ = ("values",)
        VALUES_FIELD_NUMBER: _ClassVar[int]
        values: _containers.RepeatedCompositeFieldContainer[FieldValue]
        def __init__(self, values: _Optional[_Iterable[_Union[FieldValue, _Mapping]]] = ...) -> None: ...
    ANY_OF_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    RANGE_AFTER_FIELD_NUMBER: _ClassVar[int]
    any_of: FieldSelection.AnyOf
    prefix: bytes
    range: Range
    range_after: Range
    def __init__(self, any_of: _Optional[_Union[FieldSelection.AnyOf, _Mapping]] = ..., prefix: _Optional[bytes] = ..., range: _Optional[_Union[Range, _Mapping]] = ..., range_after: _Optional[_Union[Range, _Mapping]] = ...) -> None: ...

class Selection(_message.Message):
    __slots__ = ("fields",)
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    fields: _containers.RepeatedCompositeFieldContainer[FieldSelection]
    def __init__(self, fields: _Optional[_Iterable[_Union[FieldSelection, _Mapping]]] = ...) -> None: ...

class IndexFilter(_message.Message):
    __slots__ = ("index", "equals", "prefix", "range", "select", "infer_types", "floats")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    EQUALS_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    SELECT_FIELD_NUMBER: _ClassVar[int]
    INFER_TYPES_FIELD_NUMBER: _ClassVar[int]
    FLOATS_FIELD_NUMBER: _ClassVar[int]
    index: str
    equals: bytes
    prefix: bytes
    range: Range
    select: Selection
    infer_types: bool
    floats: _containers.RepeatedScalarFieldContainer[float]
    def __init__(self, index: _Optional[str] = ..., equals: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., range: _Optional[_Union[Range, _Mapping]] = ..., select: _Optional[_Union[Selection, _Mapping]] = ..., infer_types: bool = ..., floats: _Optional[_Iterable[float]] = ...) -> None: ...

class GetByIndexRequest(_message.Message):
    __slots__ = ("index", "equals", "prefix", "range", "select", "filtered", "descending", "limit", "page_token", "with_records", "allow_partial", "consistency", "where", "count_only", "infer_types", "floats", "hash_tag", "count_by_value", "fields", "explain", "filter", "as_written", "stored_format", "shares", "start_at", "walk", "counted_prefix")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    EQUALS_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    SELECT_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_RECORDS_FIELD_NUMBER: _ClassVar[int]
    ALLOW_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    WHERE_FIELD_NUMBER: _ClassVar[int]
    COUNT_ONLY_FIELD_NUMBER: _ClassVar[int]
    INFER_TYPES_FIELD_NUMBER: _ClassVar[int]
    FLOATS_FIELD_NUMBER: _ClassVar[int]
    HASH_TAG_FIELD_NUMBER: _ClassVar[int]
    COUNT_BY_VALUE_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    EXPLAIN_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    AS_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    STORED_FORMAT_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    START_AT_FIELD_NUMBER: _ClassVar[int]
    WALK_FIELD_NUMBER: _ClassVar[int]
    COUNTED_PREFIX_FIELD_NUMBER: _ClassVar[int]
    index: str
    equals: bytes
    prefix: bytes
    range: Range
    select: Selection
    filtered: Selection
    descending: bool
    limit: int
    page_token: bytes
    with_records: bool
    allow_partial: bool
    consistency: Consistency
    where: _containers.RepeatedCompositeFieldContainer[IndexFilter]
    count_only: bool
    infer_types: bool
    floats: _containers.RepeatedScalarFieldContainer[float]
    hash_tag: bytes
    count_by_value: bool
    fields: _containers.RepeatedScalarFieldContainer[str]
    explain: bool
    filter: str
    as_written: bool
    stored_format: int
    shares: int
    start_at: bytes
    walk: bool
    counted_prefix: bytes
    def __init__(self, index: _Optional[str] = ..., equals: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., range: _Optional[_Union[Range, _Mapping]] = ..., select: _Optional[_Union[Selection, _Mapping]] = ..., filtered: _Optional[_Union[Selection, _Mapping]] = ..., descending: bool = ..., limit: _Optional[int] = ..., page_token: _Optional[bytes] = ..., with_records: bool = ..., allow_partial: bool = ..., consistency: _Optional[_Union[Consistency, str]] = ..., where: _Optional[_Iterable[_Union[IndexFilter, _Mapping]]] = ..., count_only: bool = ..., infer_types: bool = ..., floats: _Optional[_Iterable[float]] = ..., hash_tag: _Optional[bytes] = ..., count_by_value: bool = ..., fields: _Optional[_Iterable[str]] = ..., explain: bool = ..., filter: _Optional[str] = ..., as_written: bool = ..., stored_format: _Optional[int] = ..., shares: _Optional[int] = ..., start_at: _Optional[bytes] = ..., walk: bool = ..., counted_prefix: _Optional[bytes] = ...) -> None: ...

class Match(_message.Message):
    __slots__ = ("key", "index_value", "record")
    KEY_FIELD_NUMBER: _ClassVar[int]
    INDEX_VALUE_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    index_value: bytes
    record: Record
    def __init__(self, key: _Optional[bytes] = ..., index_value: _Optional[bytes] = ..., record: _Optional[_Union[Record, _Mapping]] = ...) -> None: ...

class ValueCount(_message.Message):
    __slots__ = ("value", "count")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    count: int
    def __init__(self, value: _Optional[bytes] = ..., count: _Optional[int] = ...) -> None: ...

class GetByIndexResponse(_message.Message):
    __slots__ = ("matches", "next_page_token", "missing_partitions", "topology_epoch", "stale", "behind_ms", "count", "examined", "value_counts", "explanation", "is_compound", "is_declared", "index_prefix", "stored", "offers_shares", "share", "claims", "walked", "is_within_prefix", "inexact", "join_offer")
    MATCHES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    MISSING_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    TOPOLOGY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    VALUE_COUNTS_FIELD_NUMBER: _ClassVar[int]
    EXPLANATION_FIELD_NUMBER: _ClassVar[int]
    IS_COMPOUND_FIELD_NUMBER: _ClassVar[int]
    IS_DECLARED_FIELD_NUMBER: _ClassVar[int]
    INDEX_PREFIX_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    OFFERS_SHARES_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    WALKED_FIELD_NUMBER: _ClassVar[int]
    IS_WITHIN_PREFIX_FIELD_NUMBER: _ClassVar[int]
    INEXACT_FIELD_NUMBER: _ClassVar[int]
    JOIN_OFFER_FIELD_NUMBER: _ClassVar[int]
    matches: _containers.RepeatedCompositeFieldContainer[Match]
    next_page_token: bytes
    missing_partitions: _containers.RepeatedScalarFieldContainer[int]
    topology_epoch: int
    stale: bool
    behind_ms: int
    count: int
    examined: int
    value_counts: _containers.RepeatedCompositeFieldContainer[ValueCount]
    explanation: QueryExplanation
    is_compound: bool
    is_declared: bool
    index_prefix: bytes
    stored: StoredMatches
    offers_shares: bool
    share: PageShare
    claims: IndexClaims
    walked: WalkedKeys
    is_within_prefix: bool
    inexact: bool
    join_offer: bytes
    def __init__(self, matches: _Optional[_Iterable[_Union[Match, _Mapping]]] = ..., next_page_token: _Optional[bytes] = ..., missing_partitions: _Optional[_Iterable[int]] = ..., topology_epoch: _Optional[int] = ..., stale: bool = ..., behind_ms: _Optional[int] = ..., count: _Optional[int] = ..., examined: _Optional[int] = ..., value_counts: _Optional[_Iterable[_Union[ValueCount, _Mapping]]] = ..., explanation: _Optional[_Union[QueryExplanation, _Mapping]] = ..., is_compound: bool = ..., is_declared: bool = ..., index_prefix: _Optional[bytes] = ..., stored: _Optional[_Union[StoredMatches, _Mapping]] = ..., offers_shares: bool = ..., share: _Optional[_Union[PageShare, _Mapping]] = ..., claims: _Optional[_Union[IndexClaims, _Mapping]] = ..., walked: _Optional[_Union[WalkedKeys, _Mapping]] = ..., is_within_prefix: bool = ..., inexact: bool = ..., join_offer: _Optional[bytes] = ...) -> None: ...

class IndexClaims(_message.Message):
    __slots__ = ("name", "fields", "paths", "descending")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    PATHS_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    name: str
    fields: int
    paths: _containers.RepeatedScalarFieldContainer[str]
    descending: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, name: _Optional[str] = ..., fields: _Optional[int] = ..., paths: _Optional[_Iterable[str]] = ..., descending: _Optional[_Iterable[int]] = ...) -> None: ...

class QueryExplanation(_message.Message):
    __slots__ = ("fields", "ranges", "partitions", "nodes", "gather_ms", "merge_ms", "route", "index", "indexes", "advice", "sorted_by", "skipped")
    class Route(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ROUTE_UNSPECIFIED: _ClassVar[QueryExplanation.Route]
        ROUTE_ALL_PARTITIONS: _ClassVar[QueryExplanation.Route]
        ROUTE_ONE_PARTITION: _ClassVar[QueryExplanation.Route]
        ROUTE_CLAIM: _ClassVar[QueryExplanation.Route]
    ROUTE_UNSPECIFIED: QueryExplanation.Route
    ROUTE_ALL_PARTITIONS: QueryExplanation.Route
    ROUTE_ONE_PARTITION: QueryExplanation.Route
    ROUTE_CLAIM: QueryExplanation.Route
    class NodeWork(_message.Message):
        __slots__ = ("node", "partitions", "examined", "matches", "elapsed_ms")
        NODE_FIELD_NUMBER: _ClassVar[int]
        PARTITIONS_FIELD_NUMBER: _ClassVar[int]
        EXAMINED_FIELD_NUMBER: _ClassVar[int]
        MATCHES_FIELD_NUMBER: _ClassVar[int]
        ELAPSED_MS_FIELD_NUMBER: _ClassVar[int]
        node: str
        partitions: int
        examined: int
        matches: int
        elapsed_ms: float
        def __init__(self, node: _Optional[str] = ..., partitions: _Optional[int] = ..., examined: _Optional[int] = ..., matches: _Optional[int] = ..., elapsed_ms: _Optional[float] = ...) -> None: ...
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    GATHER_MS_FIELD_NUMBER: _ClassVar[int]
    MERGE_MS_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    SORTED_BY_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    fields: _containers.RepeatedScalarFieldContainer[str]
    ranges: int
    partitions: int
    nodes: _containers.RepeatedCompositeFieldContainer[QueryExplanation.NodeWork]
    gather_ms: float
    merge_ms: float
    route: QueryExplanation.Route
    index: str
    indexes: _containers.RepeatedScalarFieldContainer[str]
    advice: str
    sorted_by: _containers.RepeatedScalarFieldContainer[str]
    skipped: int
    def __init__(self, fields: _Optional[_Iterable[str]] = ..., ranges: _Optional[int] = ..., partitions: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[QueryExplanation.NodeWork, _Mapping]]] = ..., gather_ms: _Optional[float] = ..., merge_ms: _Optional[float] = ..., route: _Optional[_Union[QueryExplanation.Route, str]] = ..., index: _Optional[str] = ..., indexes: _Optional[_Iterable[str]] = ..., advice: _Optional[str] = ..., sorted_by: _Optional[_Iterable[str]] = ..., skipped: _Optional[int] = ...) -> None: ...

class DeleteMatchesRequest(_message.Message):
    __slots__ = ("query", "key_prefix", "page_token", "dry_run", "whole_index", "walk")
    QUERY_FIELD_NUMBER: _ClassVar[int]
    KEY_PREFIX_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    WHOLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    WALK_FIELD_NUMBER: _ClassVar[int]
    query: GetByIndexRequest
    key_prefix: bytes
    page_token: bytes
    dry_run: bool
    whole_index: bool
    walk: bool
    def __init__(self, query: _Optional[_Union[GetByIndexRequest, _Mapping]] = ..., key_prefix: _Optional[bytes] = ..., page_token: _Optional[bytes] = ..., dry_run: bool = ..., whole_index: bool = ..., walk: bool = ...) -> None: ...

class DeleteMatchesResponse(_message.Message):
    __slots__ = ("count", "next_page_token", "inexact", "walked")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INEXACT_FIELD_NUMBER: _ClassVar[int]
    WALKED_FIELD_NUMBER: _ClassVar[int]
    count: int
    next_page_token: bytes
    inexact: bool
    walked: WalkedKeys
    def __init__(self, count: _Optional[int] = ..., next_page_token: _Optional[bytes] = ..., inexact: bool = ..., walked: _Optional[_Union[WalkedKeys, _Mapping]] = ...) -> None: ...

class WalkedKeys(_message.Message):
    __slots__ = ("keys", "values")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    values: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., values: _Optional[_Iterable[bytes]] = ...) -> None: ...

class Segment(_message.Message):
    __slots__ = ("number", "total")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    number: int
    total: int
    def __init__(self, number: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class KeySelection(_message.Message):
    __slots__ = ("prefix", "range")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    range: Range
    def __init__(self, prefix: _Optional[bytes] = ..., range: _Optional[_Union[Range, _Mapping]] = ...) -> None: ...

class ScanRequest(_message.Message):
    __slots__ = ("prefix", "range", "filtered", "descending", "limit", "page_token", "keys_only", "count_only", "allow_partial", "consistency", "segment", "filter", "as_written", "stored_format", "shares", "start_at")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    KEYS_ONLY_FIELD_NUMBER: _ClassVar[int]
    COUNT_ONLY_FIELD_NUMBER: _ClassVar[int]
    ALLOW_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    AS_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    STORED_FORMAT_FIELD_NUMBER: _ClassVar[int]
    SHARES_FIELD_NUMBER: _ClassVar[int]
    START_AT_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    range: Range
    filtered: KeySelection
    descending: bool
    limit: int
    page_token: bytes
    keys_only: bool
    count_only: bool
    allow_partial: bool
    consistency: Consistency
    segment: Segment
    filter: str
    as_written: bool
    stored_format: int
    shares: int
    start_at: bytes
    def __init__(self, prefix: _Optional[bytes] = ..., range: _Optional[_Union[Range, _Mapping]] = ..., filtered: _Optional[_Union[KeySelection, _Mapping]] = ..., descending: bool = ..., limit: _Optional[int] = ..., page_token: _Optional[bytes] = ..., keys_only: bool = ..., count_only: bool = ..., allow_partial: bool = ..., consistency: _Optional[_Union[Consistency, str]] = ..., segment: _Optional[_Union[Segment, _Mapping]] = ..., filter: _Optional[str] = ..., as_written: bool = ..., stored_format: _Optional[int] = ..., shares: _Optional[int] = ..., start_at: _Optional[bytes] = ...) -> None: ...

class ScanResponse(_message.Message):
    __slots__ = ("records", "count", "next_page_token", "missing_partitions", "topology_epoch", "stale", "behind_ms", "examined", "stored", "offers_shares", "share")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    MISSING_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    TOPOLOGY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    OFFERS_SHARES_FIELD_NUMBER: _ClassVar[int]
    SHARE_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[Record]
    count: int
    next_page_token: bytes
    missing_partitions: _containers.RepeatedScalarFieldContainer[int]
    topology_epoch: int
    stale: bool
    behind_ms: int
    examined: int
    stored: StoredMatches
    offers_shares: bool
    share: PageShare
    def __init__(self, records: _Optional[_Iterable[_Union[Record, _Mapping]]] = ..., count: _Optional[int] = ..., next_page_token: _Optional[bytes] = ..., missing_partitions: _Optional[_Iterable[int]] = ..., topology_epoch: _Optional[int] = ..., stale: bool = ..., behind_ms: _Optional[int] = ..., examined: _Optional[int] = ..., stored: _Optional[_Union[StoredMatches, _Mapping]] = ..., offers_shares: bool = ..., share: _Optional[_Union[PageShare, _Mapping]] = ...) -> None: ...

class DeleteRangeRequest(_message.Message):
    __slots__ = ("prefix", "range", "filtered", "page_token", "dry_run", "filter", "as_written", "whole_cluster")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RANGE_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    AS_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    WHOLE_CLUSTER_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    range: Range
    filtered: KeySelection
    page_token: bytes
    dry_run: bool
    filter: str
    as_written: bool
    whole_cluster: bool
    def __init__(self, prefix: _Optional[bytes] = ..., range: _Optional[_Union[Range, _Mapping]] = ..., filtered: _Optional[_Union[KeySelection, _Mapping]] = ..., page_token: _Optional[bytes] = ..., dry_run: bool = ..., filter: _Optional[str] = ..., as_written: bool = ..., whole_cluster: bool = ...) -> None: ...

class DeleteRangeResponse(_message.Message):
    __slots__ = ("count", "next_page_token")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    count: int
    next_page_token: bytes
    def __init__(self, count: _Optional[int] = ..., next_page_token: _Optional[bytes] = ...) -> None: ...

class ListIndexesRequest(_message.Message):
    __slots__ = ("page_token",)
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_token: bytes
    def __init__(self, page_token: _Optional[bytes] = ...) -> None: ...

class IndexSize(_message.Message):
    __slots__ = ("name", "entries", "bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    entries: int
    bytes: int
    def __init__(self, name: _Optional[str] = ..., entries: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class ListIndexesResponse(_message.Message):
    __slots__ = ("indexes", "next_page_token", "inexact")
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    INEXACT_FIELD_NUMBER: _ClassVar[int]
    indexes: _containers.RepeatedCompositeFieldContainer[IndexSize]
    next_page_token: bytes
    inexact: bool
    def __init__(self, indexes: _Optional[_Iterable[_Union[IndexSize, _Mapping]]] = ..., next_page_token: _Optional[bytes] = ..., inexact: bool = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("key", "prefix", "index", "token", "with_previous", "watch_id", "cancel", "infer_types", "floats")
    KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    WITH_PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    WATCH_ID_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    INFER_TYPES_FIELD_NUMBER: _ClassVar[int]
    FLOATS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    prefix: bytes
    index: IndexEntry
    token: bytes
    with_previous: bool
    watch_id: int
    cancel: bool
    infer_types: bool
    floats: _containers.RepeatedScalarFieldContainer[float]
    def __init__(self, key: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., index: _Optional[_Union[IndexEntry, _Mapping]] = ..., token: _Optional[bytes] = ..., with_previous: bool = ..., watch_id: _Optional[int] = ..., cancel: bool = ..., infer_types: bool = ..., floats: _Optional[_Iterable[float]] = ...) -> None: ...

class Change(_message.Message):
    __slots__ = ("kind", "key", "partition", "version", "record", "previous", "age_ms")
    KIND_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    kind: ChangeKind
    key: bytes
    partition: int
    version: int
    record: Record
    previous: Record
    age_ms: int
    def __init__(self, kind: _Optional[_Union[ChangeKind, str]] = ..., key: _Optional[bytes] = ..., partition: _Optional[int] = ..., version: _Optional[int] = ..., record: _Optional[_Union[Record, _Mapping]] = ..., previous: _Optional[_Union[Record, _Mapping]] = ..., age_ms: _Optional[int] = ...) -> None: ...

class WatchResponse(_message.Message):
    __slots__ = ("watch_id", "changes", "token", "error", "progress")
    WATCH_ID_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    watch_id: int
    changes: _containers.RepeatedCompositeFieldContainer[Change]
    token: bytes
    error: OperationError
    progress: WatchProgress
    def __init__(self, watch_id: _Optional[int] = ..., changes: _Optional[_Iterable[_Union[Change, _Mapping]]] = ..., token: _Optional[bytes] = ..., error: _Optional[_Union[OperationError, _Mapping]] = ..., progress: _Optional[_Union[WatchProgress, _Mapping]] = ...) -> None: ...

class WatchProgress(_message.Message):
    __slots__ = ("token", "excluded_watch_ids")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    EXCLUDED_WATCH_IDS_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    excluded_watch_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, token: _Optional[bytes] = ..., excluded_watch_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("get", "set", "delete", "increment", "touch", "patch")
    GET_FIELD_NUMBER: _ClassVar[int]
    SET_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    PATCH_FIELD_NUMBER: _ClassVar[int]
    get: GetRequest
    set: SetRequest
    delete: DeleteRequest
    increment: IncrementRequest
    touch: TouchRequest
    patch: PatchRequest
    def __init__(self, get: _Optional[_Union[GetRequest, _Mapping]] = ..., set: _Optional[_Union[SetRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., increment: _Optional[_Union[IncrementRequest, _Mapping]] = ..., touch: _Optional[_Union[TouchRequest, _Mapping]] = ..., patch: _Optional[_Union[PatchRequest, _Mapping]] = ...) -> None: ...

class OperationError(_message.Message):
    __slots__ = ("code", "message", "reason", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    reason: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., reason: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class OperationResult(_message.Message):
    __slots__ = ("get", "set", "delete", "error", "increment", "touch", "patch")
    GET_FIELD_NUMBER: _ClassVar[int]
    SET_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    TOUCH_FIELD_NUMBER: _ClassVar[int]
    PATCH_FIELD_NUMBER: _ClassVar[int]
    get: GetResponse
    set: SetResponse
    delete: DeleteResponse
    error: OperationError
    increment: IncrementResponse
    touch: TouchResponse
    patch: PatchResponse
    def __init__(self, get: _Optional[_Union[GetResponse, _Mapping]] = ..., set: _Optional[_Union[SetResponse, _Mapping]] = ..., delete: _Optional[_Union[DeleteResponse, _Mapping]] = ..., error: _Optional[_Union[OperationError, _Mapping]] = ..., increment: _Optional[_Union[IncrementResponse, _Mapping]] = ..., touch: _Optional[_Union[TouchResponse, _Mapping]] = ..., patch: _Optional[_Union[PatchResponse, _Mapping]] = ...) -> None: ...

class BatchRequest(_message.Message):
    __slots__ = ("operations", "request_id")
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    request_id: bytes
    def __init__(self, operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., request_id: _Optional[bytes] = ...) -> None: ...

class BatchResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[OperationResult]
    def __init__(self, results: _Optional[_Iterable[_Union[OperationResult, _Mapping]]] = ...) -> None: ...

class Comparison(_message.Message):
    __slots__ = ("key", "condition", "value", "relation", "read_token", "judgment")
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    RELATION_FIELD_NUMBER: _ClassVar[int]
    READ_TOKEN_FIELD_NUMBER: _ClassVar[int]
    JUDGMENT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    condition: Condition
    value: bytes
    relation: Relation
    read_token: bytes
    judgment: Judgment
    def __init__(self, key: _Optional[bytes] = ..., condition: _Optional[_Union[Condition, _Mapping]] = ..., value: _Optional[bytes] = ..., relation: _Optional[_Union[Relation, _Mapping]] = ..., read_token: _Optional[bytes] = ..., judgment: _Optional[_Union[Judgment, _Mapping]] = ...) -> None: ...

class Judgment(_message.Message):
    __slots__ = ("relation", "holds", "if_condition", "if_relation")
    RELATION_FIELD_NUMBER: _ClassVar[int]
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    IF_CONDITION_FIELD_NUMBER: _ClassVar[int]
    IF_RELATION_FIELD_NUMBER: _ClassVar[int]
    relation: Relation
    holds: bool
    if_condition: Condition
    if_relation: Relation
    def __init__(self, relation: _Optional[_Union[Relation, _Mapping]] = ..., holds: bool = ..., if_condition: _Optional[_Union[Condition, _Mapping]] = ..., if_relation: _Optional[_Union[Relation, _Mapping]] = ...) -> None: ...

class ReadRanges(_message.Message):
    __slots__ = ("prefix", "hash_tag", "index", "index_id", "index_prefix", "edges", "digest", "examined", "examined_bytes")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    HASH_TAG_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    INDEX_ID_FIELD_NUMBER: _ClassVar[int]
    INDEX_PREFIX_FIELD_NUMBER: _ClassVar[int]
    EDGES_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_BYTES_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    hash_tag: bytes
    index: str
    index_id: int
    index_prefix: bytes
    edges: _containers.RepeatedScalarFieldContainer[bytes]
    digest: bytes
    examined: int
    examined_bytes: int
    def __init__(self, prefix: _Optional[bytes] = ..., hash_tag: _Optional[bytes] = ..., index: _Optional[str] = ..., index_id: _Optional[int] = ..., index_prefix: _Optional[bytes] = ..., edges: _Optional[_Iterable[bytes]] = ..., digest: _Optional[bytes] = ..., examined: _Optional[int] = ..., examined_bytes: _Optional[int] = ...) -> None: ...

class Relation(_message.Message):
    __slots__ = ("field", "operator", "operand")
    FIELD_FIELD_NUMBER: _ClassVar[int]
    OPERATOR_FIELD_NUMBER: _ClassVar[int]
    OPERAND_FIELD_NUMBER: _ClassVar[int]
    field: str
    operator: Operator
    operand: str
    def __init__(self, field: _Optional[str] = ..., operator: _Optional[_Union[Operator, str]] = ..., operand: _Optional[str] = ...) -> None: ...

class TransactRequest(_message.Message):
    __slots__ = ("when", "then", "otherwise", "request_id", "anchor")
    WHEN_FIELD_NUMBER: _ClassVar[int]
    THEN_FIELD_NUMBER: _ClassVar[int]
    OTHERWISE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    when: _containers.RepeatedCompositeFieldContainer[Comparison]
    then: _containers.RepeatedCompositeFieldContainer[Operation]
    otherwise: _containers.RepeatedCompositeFieldContainer[Operation]
    request_id: bytes
    anchor: int
    def __init__(self, when: _Optional[_Iterable[_Union[Comparison, _Mapping]]] = ..., then: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., otherwise: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ...) -> None: ...

class TransactResponse(_message.Message):
    __slots__ = ("succeeded", "results", "header")
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    succeeded: bool
    results: _containers.RepeatedCompositeFieldContainer[OperationResult]
    header: Header
    def __init__(self, succeeded: bool = ..., results: _Optional[_Iterable[_Union[OperationResult, _Mapping]]] = ..., header: _Optional[_Union[Header, _Mapping]] = ...) -> None: ...

class ResolveRequest(_message.Message):
    __slots__ = ("request_id", "anchor", "key")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    request_id: bytes
    anchor: int
    key: bytes
    def __init__(self, request_id: _Optional[bytes] = ..., anchor: _Optional[int] = ..., key: _Optional[bytes] = ...) -> None: ...

class MutationResult(_message.Message):
    __slots__ = ("version", "existed", "number", "error")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    version: int
    existed: bool
    number: int
    error: OperationError
    def __init__(self, version: _Optional[int] = ..., existed: bool = ..., number: _Optional[int] = ..., error: _Optional[_Union[OperationError, _Mapping]] = ...) -> None: ...

class ResolveResponse(_message.Message):
    __slots__ = ("outcome", "results", "header", "succeeded")
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    outcome: RequestOutcome
    results: _containers.RepeatedCompositeFieldContainer[MutationResult]
    header: Header
    succeeded: bool
    def __init__(self, outcome: _Optional[_Union[RequestOutcome, str]] = ..., results: _Optional[_Iterable[_Union[MutationResult, _Mapping]]] = ..., header: _Optional[_Union[Header, _Mapping]] = ..., succeeded: bool = ...) -> None: ...

class StoredMatches(_message.Message):
    __slots__ = ("format", "pairs", "rows")
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    format: int
    pairs: _containers.RepeatedScalarFieldContainer[bytes]
    rows: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, format: _Optional[int] = ..., pairs: _Optional[_Iterable[bytes]] = ..., rows: _Optional[_Iterable[bytes]] = ...) -> None: ...

class PageShare(_message.Message):
    __slots__ = ("partitions", "query_checksum", "has_more", "read_until", "page_bytes_max", "counts", "choice", "branch_choices", "count_checksum")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    QUERY_CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    READ_UNTIL_FIELD_NUMBER: _ClassVar[int]
    PAGE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    CHOICE_FIELD_NUMBER: _ClassVar[int]
    BRANCH_CHOICES_FIELD_NUMBER: _ClassVar[int]
    COUNT_CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedScalarFieldContainer[int]
    query_checksum: bytes
    has_more: bool
    read_until: bytes
    page_bytes_max: int
    counts: _containers.RepeatedScalarFieldContainer[int]
    choice: int
    branch_choices: _containers.RepeatedScalarFieldContainer[int]
    count_checksum: bytes
    def __init__(self, partitions: _Optional[_Iterable[int]] = ..., query_checksum: _Optional[bytes] = ..., has_more: bool = ..., read_until: _Optional[bytes] = ..., page_bytes_max: _Optional[int] = ..., counts: _Optional[_Iterable[int]] = ..., choice: _Optional[int] = ..., branch_choices: _Optional[_Iterable[int]] = ..., count_checksum: _Optional[bytes] = ...) -> None: ...
