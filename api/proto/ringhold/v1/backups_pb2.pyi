from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class BackupRecord(_message.Message):
    __slots__ = ("key", "value", "version", "create_version", "indexes", "ttl_ms")
    class Entry(_message.Message):
        __slots__ = ("name", "value")
        NAME_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        name: str
        value: bytes
        def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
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
    indexes: _containers.RepeatedCompositeFieldContainer[BackupRecord.Entry]
    ttl_ms: int
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., version: _Optional[int] = ..., create_version: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[BackupRecord.Entry, _Mapping]]] = ..., ttl_ms: _Optional[int] = ...) -> None: ...

class PartitionAtInstant(_message.Message):
    __slots__ = ("marker", "revision", "log_time_ms", "keys", "bytes", "interval", "lasting_keys", "frozen_step", "is_standby", "witnessed", "tag", "downtime_ms")
    class Witnessed(_message.Message):
        __slots__ = ("marker", "tag")
        MARKER_FIELD_NUMBER: _ClassVar[int]
        TAG_FIELD_NUMBER: _ClassVar[int]
        marker: int
        tag: bytes
        def __init__(self, marker: _Optional[int] = ..., tag: _Optional[bytes] = ...) -> None: ...
    MARKER_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_FIELD_NUMBER: _ClassVar[int]
    LASTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    FROZEN_STEP_FIELD_NUMBER: _ClassVar[int]
    IS_STANDBY_FIELD_NUMBER: _ClassVar[int]
    WITNESSED_FIELD_NUMBER: _ClassVar[int]
    TAG_FIELD_NUMBER: _ClassVar[int]
    DOWNTIME_MS_FIELD_NUMBER: _ClassVar[int]
    marker: int
    revision: int
    log_time_ms: int
    keys: int
    bytes: int
    interval: int
    lasting_keys: int
    frozen_step: int
    is_standby: bool
    witnessed: _containers.RepeatedCompositeFieldContainer[PartitionAtInstant.Witnessed]
    tag: bytes
    downtime_ms: int
    def __init__(self, marker: _Optional[int] = ..., revision: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., interval: _Optional[int] = ..., lasting_keys: _Optional[int] = ..., frozen_step: _Optional[int] = ..., is_standby: bool = ..., witnessed: _Optional[_Iterable[_Union[PartitionAtInstant.Witnessed, _Mapping]]] = ..., tag: _Optional[bytes] = ..., downtime_ms: _Optional[int] = ...) -> None: ...

class BackupDefinition(_message.Message):
    __slots__ = ("name", "prefix", "fields", "unique", "rules", "filter", "partial_fields", "is_unready")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PARTIAL_FIELDS_FIELD_NUMBER: _ClassVar[int]
    IS_UNREADY_FIELD_NUMBER: _ClassVar[int]
    name: str
    prefix: bytes
    fields: _containers.RepeatedScalarFieldContainer[str]
    unique: bool
    rules: int
    filter: str
    partial_fields: _containers.RepeatedScalarFieldContainer[str]
    is_unready: bool
    def __init__(self, name: _Optional[str] = ..., prefix: _Optional[bytes] = ..., fields: _Optional[_Iterable[str]] = ..., unique: bool = ..., rules: _Optional[int] = ..., filter: _Optional[str] = ..., partial_fields: _Optional[_Iterable[str]] = ..., is_unready: bool = ...) -> None: ...

class BackupQuotas(_message.Message):
    __slots__ = ("entries",)
    class Entry(_message.Message):
        __slots__ = ("prefix", "bytes_max")
        PREFIX_FIELD_NUMBER: _ClassVar[int]
        BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
        prefix: bytes
        bytes_max: int
        def __init__(self, prefix: _Optional[bytes] = ..., bytes_max: _Optional[int] = ...) -> None: ...
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[BackupQuotas.Entry]
    def __init__(self, entries: _Optional[_Iterable[_Union[BackupQuotas.Entry, _Mapping]]] = ...) -> None: ...

class RestoreFailure(_message.Message):
    __slots__ = ("key", "reason")
    KEY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    reason: str
    def __init__(self, key: _Optional[bytes] = ..., reason: _Optional[str] = ...) -> None: ...

class BeginInstantRequest(_message.Message):
    __slots__ = ("request_id", "lease_ms", "begins_journal")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    BEGINS_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    request_id: bytes
    lease_ms: int
    begins_journal: bool
    def __init__(self, request_id: _Optional[bytes] = ..., lease_ms: _Optional[int] = ..., begins_journal: bool = ...) -> None: ...

class BeginInstantResponse(_message.Message):
    __slots__ = ("instant", "partitions", "definitions", "access", "was_never_backed_up", "quotas")
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    DEFINITIONS_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    WAS_NEVER_BACKED_UP_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionAtInstant]
    definitions: _containers.RepeatedCompositeFieldContainer[BackupDefinition]
    access: bytes
    was_never_backed_up: bool
    quotas: BackupQuotas
    def __init__(self, instant: _Optional[bytes] = ..., partitions: _Optional[_Iterable[_Union[PartitionAtInstant, _Mapping]]] = ..., definitions: _Optional[_Iterable[_Union[BackupDefinition, _Mapping]]] = ..., access: _Optional[bytes] = ..., was_never_backed_up: bool = ..., quotas: _Optional[_Union[BackupQuotas, _Mapping]] = ...) -> None: ...

class ReadInstantRequest(_message.Message):
    __slots__ = ("instant", "partition", "after", "prefix")
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    partition: int
    after: bytes
    prefix: bytes
    def __init__(self, instant: _Optional[bytes] = ..., partition: _Optional[int] = ..., after: _Optional[bytes] = ..., prefix: _Optional[bytes] = ...) -> None: ...

class ReadInstantResponse(_message.Message):
    __slots__ = ("keys", "next_after", "rows", "log_time_ms")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    NEXT_AFTER_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    next_after: bytes
    rows: _containers.RepeatedScalarFieldContainer[bytes]
    log_time_ms: int
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., next_after: _Optional[bytes] = ..., rows: _Optional[_Iterable[bytes]] = ..., log_time_ms: _Optional[int] = ...) -> None: ...

class KeepInstantRequest(_message.Message):
    __slots__ = ("instant", "lease_ms")
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    lease_ms: int
    def __init__(self, instant: _Optional[bytes] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class KeepInstantResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class EndInstantRequest(_message.Message):
    __slots__ = ("instant",)
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    def __init__(self, instant: _Optional[bytes] = ...) -> None: ...

class EndInstantResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RecordBackupRequest(_message.Message):
    __slots__ = ("name", "completed_at_ms", "records", "bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    completed_at_ms: int
    records: int
    bytes: int
    def __init__(self, name: _Optional[str] = ..., completed_at_ms: _Optional[int] = ..., records: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class RecordBackupResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PrepareRestoreRequest(_message.Message):
    __slots__ = ("revisions", "restore_id")
    REVISIONS_FIELD_NUMBER: _ClassVar[int]
    RESTORE_ID_FIELD_NUMBER: _ClassVar[int]
    revisions: _containers.RepeatedScalarFieldContainer[int]
    restore_id: bytes
    def __init__(self, revisions: _Optional[_Iterable[int]] = ..., restore_id: _Optional[bytes] = ...) -> None: ...

class PrepareRestoreResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RestoreRecordsRequest(_message.Message):
    __slots__ = ("records", "overwrite", "check_only", "standby_step")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    OVERWRITE_FIELD_NUMBER: _ClassVar[int]
    CHECK_ONLY_FIELD_NUMBER: _ClassVar[int]
    STANDBY_STEP_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[BackupRecord]
    overwrite: bool
    check_only: bool
    standby_step: int
    def __init__(self, records: _Optional[_Iterable[_Union[BackupRecord, _Mapping]]] = ..., overwrite: bool = ..., check_only: bool = ..., standby_step: _Optional[int] = ...) -> None: ...

class RestoreRecordsResponse(_message.Message):
    __slots__ = ("restored", "renumbered", "unchanged", "conflicts", "failures")
    RESTORED_FIELD_NUMBER: _ClassVar[int]
    RENUMBERED_FIELD_NUMBER: _ClassVar[int]
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    CONFLICTS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    restored: int
    renumbered: int
    unchanged: int
    conflicts: int
    failures: _containers.RepeatedCompositeFieldContainer[RestoreFailure]
    def __init__(self, restored: _Optional[int] = ..., renumbered: _Optional[int] = ..., unchanged: _Optional[int] = ..., conflicts: _Optional[int] = ..., failures: _Optional[_Iterable[_Union[RestoreFailure, _Mapping]]] = ...) -> None: ...

class TakePointRequest(_message.Message):
    __slots__ = ("journal", "lease_ms", "kept_from")
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    KEPT_FROM_FIELD_NUMBER: _ClassVar[int]
    journal: bytes
    lease_ms: int
    kept_from: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, journal: _Optional[bytes] = ..., lease_ms: _Optional[int] = ..., kept_from: _Optional[_Iterable[int]] = ...) -> None: ...

class TakePointResponse(_message.Message):
    __slots__ = ("point",)
    POINT_FIELD_NUMBER: _ClassVar[int]
    point: BeginInstantResponse
    def __init__(self, point: _Optional[_Union[BeginInstantResponse, _Mapping]] = ...) -> None: ...

class ReadJournalRequest(_message.Message):
    __slots__ = ("journal", "partition", "interval", "after")
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    journal: bytes
    partition: int
    interval: int
    after: bytes
    def __init__(self, journal: _Optional[bytes] = ..., partition: _Optional[int] = ..., interval: _Optional[int] = ..., after: _Optional[bytes] = ...) -> None: ...

class ReadJournalResponse(_message.Message):
    __slots__ = ("page",)
    PAGE_FIELD_NUMBER: _ClassVar[int]
    page: ReadInstantResponse
    def __init__(self, page: _Optional[_Union[ReadInstantResponse, _Mapping]] = ...) -> None: ...

class EndJournalRequest(_message.Message):
    __slots__ = ("journal",)
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    journal: bytes
    def __init__(self, journal: _Optional[bytes] = ...) -> None: ...

class EndJournalResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class RecordPointRequest(_message.Message):
    __slots__ = ("created_ms", "slot", "journal")
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    created_ms: int
    slot: str
    journal: bytes
    def __init__(self, created_ms: _Optional[int] = ..., slot: _Optional[str] = ..., journal: _Optional[bytes] = ...) -> None: ...

class RecordPointResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ClusterMode(_message.Message):
    __slots__ = ("kind", "step", "position", "point_ms", "request_id", "stops_expiry", "brief_position")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[ClusterMode.Kind]
        KIND_NORMAL: _ClassVar[ClusterMode.Kind]
        KIND_FROZEN: _ClassVar[ClusterMode.Kind]
        KIND_STANDBY: _ClassVar[ClusterMode.Kind]
    KIND_UNSPECIFIED: ClusterMode.Kind
    KIND_NORMAL: ClusterMode.Kind
    KIND_FROZEN: ClusterMode.Kind
    KIND_STANDBY: ClusterMode.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    POINT_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    STOPS_EXPIRY_FIELD_NUMBER: _ClassVar[int]
    BRIEF_POSITION_FIELD_NUMBER: _ClassVar[int]
    kind: ClusterMode.Kind
    step: int
    position: bytes
    point_ms: int
    request_id: bytes
    stops_expiry: bool
    brief_position: bytes
    def __init__(self, kind: _Optional[_Union[ClusterMode.Kind, str]] = ..., step: _Optional[int] = ..., position: _Optional[bytes] = ..., point_ms: _Optional[int] = ..., request_id: _Optional[bytes] = ..., stops_expiry: bool = ..., brief_position: _Optional[bytes] = ...) -> None: ...

class GetModeRequest(_message.Message):
    __slots__ = ("wants_whole_point_ms",)
    WANTS_WHOLE_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    wants_whole_point_ms: int
    def __init__(self, wants_whole_point_ms: _Optional[int] = ...) -> None: ...

class GetModeResponse(_message.Message):
    __slots__ = ("mode", "is_whole_point_awaited", "journals_by_slot")
    class JournalsBySlotEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    MODE_FIELD_NUMBER: _ClassVar[int]
    IS_WHOLE_POINT_AWAITED_FIELD_NUMBER: _ClassVar[int]
    JOURNALS_BY_SLOT_FIELD_NUMBER: _ClassVar[int]
    mode: ClusterMode
    is_whole_point_awaited: bool
    journals_by_slot: _containers.ScalarMap[str, bytes]
    def __init__(self, mode: _Optional[_Union[ClusterMode, _Mapping]] = ..., is_whole_point_awaited: bool = ..., journals_by_slot: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class ChangeModeRequest(_message.Message):
    __slots__ = ("mode",)
    MODE_FIELD_NUMBER: _ClassVar[int]
    mode: ClusterMode
    def __init__(self, mode: _Optional[_Union[ClusterMode, _Mapping]] = ...) -> None: ...

class ChangeModeResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AdvanceStandbyRequest(_message.Message):
    __slots__ = ("mode",)
    MODE_FIELD_NUMBER: _ClassVar[int]
    mode: ClusterMode
    def __init__(self, mode: _Optional[_Union[ClusterMode, _Mapping]] = ...) -> None: ...

class AdvanceStandbyResponse(_message.Message):
    __slots__ = ("lasting_keys",)
    LASTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    lasting_keys: int
    def __init__(self, lasting_keys: _Optional[int] = ...) -> None: ...
