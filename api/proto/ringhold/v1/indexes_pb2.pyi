from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class IndexState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    INDEX_STATE_UNSPECIFIED: _ClassVar[IndexState]
    INDEX_STATE_BUILDING: _ClassVar[IndexState]
    INDEX_STATE_READY: _ClassVar[IndexState]
    INDEX_STATE_FAILED: _ClassVar[IndexState]
    INDEX_STATE_DROPPING: _ClassVar[IndexState]
    INDEX_STATE_UNKNOWN: _ClassVar[IndexState]
INDEX_STATE_UNSPECIFIED: IndexState
INDEX_STATE_BUILDING: IndexState
INDEX_STATE_READY: IndexState
INDEX_STATE_FAILED: IndexState
INDEX_STATE_DROPPING: IndexState
INDEX_STATE_UNKNOWN: IndexState

class IndexDefinition(_message.Message):
    __slots__ = ("name", "prefix", "fields", "unique", "rules", "filter")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    prefix: bytes
    fields: _containers.RepeatedScalarFieldContainer[str]
    unique: bool
    rules: int
    filter: str
    def __init__(self, name: _Optional[str] = ..., prefix: _Optional[bytes] = ..., fields: _Optional[_Iterable[str]] = ..., unique: bool = ..., rules: _Optional[int] = ..., filter: _Optional[str] = ...) -> None: ...

class IndexFailure(_message.Message):
    __slots__ = ("key", "reason", "other_key")
    KEY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OTHER_KEY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    reason: str
    other_key: bytes
    def __init__(self, key: _Optional[bytes] = ..., reason: _Optional[str] = ..., other_key: _Optional[bytes] = ...) -> None: ...

class DeclaredIndex(_message.Message):
    __slots__ = ("definition", "state", "records_done", "records_total", "records_failed", "failures", "id", "successor", "silent_partitions", "built_empty")
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_DONE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FAILED_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    SUCCESSOR_FIELD_NUMBER: _ClassVar[int]
    SILENT_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    BUILT_EMPTY_FIELD_NUMBER: _ClassVar[int]
    definition: IndexDefinition
    state: IndexState
    records_done: int
    records_total: int
    records_failed: int
    failures: _containers.RepeatedCompositeFieldContainer[IndexFailure]
    id: int
    successor: DeclaredIndex
    silent_partitions: int
    built_empty: bool
    def __init__(self, definition: _Optional[_Union[IndexDefinition, _Mapping]] = ..., state: _Optional[_Union[IndexState, str]] = ..., records_done: _Optional[int] = ..., records_total: _Optional[int] = ..., records_failed: _Optional[int] = ..., failures: _Optional[_Iterable[_Union[IndexFailure, _Mapping]]] = ..., id: _Optional[int] = ..., successor: _Optional[_Union[DeclaredIndex, _Mapping]] = ..., silent_partitions: _Optional[int] = ..., built_empty: bool = ...) -> None: ...

class CreateIndexRequest(_message.Message):
    __slots__ = ("definition", "partial_definition", "rules_max")
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_DEFINITION_FIELD_NUMBER: _ClassVar[int]
    RULES_MAX_FIELD_NUMBER: _ClassVar[int]
    definition: IndexDefinition
    partial_definition: IndexDefinition
    rules_max: int
    def __init__(self, definition: _Optional[_Union[IndexDefinition, _Mapping]] = ..., partial_definition: _Optional[_Union[IndexDefinition, _Mapping]] = ..., rules_max: _Optional[int] = ...) -> None: ...

class CreateIndexResponse(_message.Message):
    __slots__ = ("index", "is_new")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    IS_NEW_FIELD_NUMBER: _ClassVar[int]
    index: DeclaredIndex
    is_new: bool
    def __init__(self, index: _Optional[_Union[DeclaredIndex, _Mapping]] = ..., is_new: bool = ...) -> None: ...

class ListDefinitionsRequest(_message.Message):
    __slots__ = ("name", "reads_filters")
    NAME_FIELD_NUMBER: _ClassVar[int]
    READS_FILTERS_FIELD_NUMBER: _ClassVar[int]
    name: str
    reads_filters: bool
    def __init__(self, name: _Optional[str] = ..., reads_filters: bool = ...) -> None: ...

class ListDefinitionsResponse(_message.Message):
    __slots__ = ("indexes", "latest_rules", "reuses_names")
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    LATEST_RULES_FIELD_NUMBER: _ClassVar[int]
    REUSES_NAMES_FIELD_NUMBER: _ClassVar[int]
    indexes: _containers.RepeatedCompositeFieldContainer[DeclaredIndex]
    latest_rules: int
    reuses_names: bool
    def __init__(self, indexes: _Optional[_Iterable[_Union[DeclaredIndex, _Mapping]]] = ..., latest_rules: _Optional[int] = ..., reuses_names: bool = ...) -> None: ...

class DropIndexRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DropIndexResponse(_message.Message):
    __slots__ = ("existed", "can_be_replaced", "was_dropped")
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    CAN_BE_REPLACED_FIELD_NUMBER: _ClassVar[int]
    WAS_DROPPED_FIELD_NUMBER: _ClassVar[int]
    existed: bool
    can_be_replaced: bool
    was_dropped: bool
    def __init__(self, existed: bool = ..., can_be_replaced: bool = ..., was_dropped: bool = ...) -> None: ...

class RebuildIndexRequest(_message.Message):
    __slots__ = ("name", "prefix", "fields", "unique", "filter", "rules_max")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    RULES_MAX_FIELD_NUMBER: _ClassVar[int]
    name: str
    prefix: bytes
    fields: _containers.RepeatedScalarFieldContainer[str]
    unique: bool
    filter: str
    rules_max: int
    def __init__(self, name: _Optional[str] = ..., prefix: _Optional[bytes] = ..., fields: _Optional[_Iterable[str]] = ..., unique: bool = ..., filter: _Optional[str] = ..., rules_max: _Optional[int] = ...) -> None: ...

class RebuildIndexResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: DeclaredIndex
    def __init__(self, index: _Optional[_Union[DeclaredIndex, _Mapping]] = ...) -> None: ...

class CancelRebuildRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class CancelRebuildResponse(_message.Message):
    __slots__ = ("existed",)
    EXISTED_FIELD_NUMBER: _ClassVar[int]
    existed: bool
    def __init__(self, existed: bool = ...) -> None: ...
