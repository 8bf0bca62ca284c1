from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ReplicaStatus(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPLICA_STATUS_UNSPECIFIED: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_HEALTHY: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_DAMAGED: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_INSTALLING: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_GONE: _ClassVar[ReplicaStatus]
REPLICA_STATUS_UNSPECIFIED: ReplicaStatus
REPLICA_STATUS_HEALTHY: ReplicaStatus
REPLICA_STATUS_DAMAGED: ReplicaStatus
REPLICA_STATUS_INSTALLING: ReplicaStatus
REPLICA_STATUS_GONE: ReplicaStatus

class LogEntry(_message.Message):
    __slots__ = ("term", "log_time_ms", "commands", "configuration")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    term: int
    log_time_ms: int
    commands: _containers.RepeatedScalarFieldContainer[bytes]
    configuration: Configuration
    def __init__(self, term: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., commands: _Optional[_Iterable[bytes]] = ..., configuration: _Optional[_Union[Configuration, _Mapping]] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("node_id", "replica_id", "loss_generation")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    REPLICA_ID_FIELD_NUMBER: _ClassVar[int]
    LOSS_GENERATION_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    replica_id: int
    loss_generation: int
    def __init__(self, node_id: _Optional[str] = ..., replica_id: _Optional[int] = ..., loss_generation: _Optional[int] = ...) -> None: ...

class Configuration(_message.Message):
    __slots__ = ("voters", "learners")
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    LEARNERS_FIELD_NUMBER: _ClassVar[int]
    voters: _containers.RepeatedCompositeFieldContainer[Member]
    learners: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, voters: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., learners: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class GroupState(_message.Message):
    __slots__ = ("applied_index", "applied_term", "revision", "log_time_ms", "keys", "bytes", "dedupe_records", "configuration", "configuration_index", "expiring_keys", "history_until_ms", "history_changes", "history_bytes", "history_excess_until_ms", "unfinished", "dedupe_bytes", "catalogs_adopted", "catalog_stamp", "has_unfinished_index", "instants", "skipped_after", "skipped_until", "last_backup", "restore_id")
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_TERM_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    DEDUPE_RECORDS_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_INDEX_FIELD_NUMBER: _ClassVar[int]
    EXPIRING_KEYS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_CHANGES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_EXCESS_UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_FIELD_NUMBER: _ClassVar[int]
    DEDUPE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CATALOGS_ADOPTED_FIELD_NUMBER: _ClassVar[int]
    CATALOG_STAMP_FIELD_NUMBER: _ClassVar[int]
    HAS_UNFINISHED_INDEX_FIELD_NUMBER: _ClassVar[int]
    INSTANTS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_AFTER_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_FIELD_NUMBER: _ClassVar[int]
    RESTORE_ID_FIELD_NUMBER: _ClassVar[int]
    applied_index: int
    applied_term: int
    revision: int
    log_time_ms: int
    keys: int
    bytes: int
    dedupe_records: int
    configuration: Configuration
    configuration_index: int
    expiring_keys: int
    history_until_ms: int
    history_changes: int
    history_bytes: int
    history_excess_until_ms: int
    unfinished: UnfinishedEntry
    dedupe_bytes: int
    catalogs_adopted: int
    catalog_stamp: int
    has_unfinished_index: bool
    instants: _containers.RepeatedCompositeFieldContainer[KeptInstant]
    skipped_after: int
    skipped_until: int
    last_backup: LastBackup
    restore_id: bytes
    def __init__(self, applied_index: _Optional[int] = ..., applied_term: _Optional[int] = ..., revision: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., dedupe_records: _Optional[int] = ..., configuration: _Optional[_Union[Configuration, _Mapping]] = ..., configuration_index: _Optional[int] = ..., expiring_keys: _Optional[int] = ..., history_until_ms: _Optional[int] = ..., history_changes: _Optional[int] = ..., history_bytes: _Optional[int] = ..., history_excess_until_ms: _Optional[int] = ..., unfinished: _Optional[_Union[UnfinishedEntry, _Mapping]] = ..., dedupe_bytes: _Optional[int] = ..., catalogs_adopted: _Optional[int] = ..., catalog_stamp: _Optional[int] = ..., has_unfinished_index: bool = ..., instants: _Optional[_Iterable[_Union[KeptInstant, _Mapping]]] = ..., skipped_after: _Optional[int] = ..., skipped_until: _Optional[int] = ..., last_backup: _Optional[_Union[LastBackup, _Mapping]] = ..., restore_id: _Optional[bytes] = ...) -> None: ...

class KeptInstant(_message.Message):
    __slots__ = ("id", "marker", "revision", "log_time_ms", "keys", "bytes", "until_ms", "preserved_bytes", "has_ended", "swept_until")
    ID_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    PRESERVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    HAS_ENDED_FIELD_NUMBER: _ClassVar[int]
    SWEPT_UNTIL_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    marker: int
    revision: int
    log_time_ms: int
    keys: int
    bytes: int
    until_ms: int
    preserved_bytes: int
    has_ended: bool
    swept_until: bytes
    def __init__(self, id: _Optional[bytes] = ..., marker: _Optional[int] = ..., revision: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., until_ms: _Optional[int] = ..., preserved_bytes: _Optional[int] = ..., has_ended: bool = ..., swept_until: _Optional[bytes] = ...) -> None: ...

class LastBackup(_message.Message):
    __slots__ = ("name", "completed_at_ms", "records", "bytes", "index")
    NAME_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    name: str
    completed_at_ms: int
    records: int
    bytes: int
    index: int
    def __init__(self, name: _Optional[str] = ..., completed_at_ms: _Optional[int] = ..., records: _Optional[int] = ..., bytes: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class BackupCommand(_message.Message):
    __slots__ = ("instant", "barrier", "marker", "keep_ms", "end", "sweep", "revision_floor", "last_backup", "restore_id")
    class Marker(_message.Message):
        __slots__ = ("log_time_ms", "lease_ms")
        LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
        LEASE_MS_FIELD_NUMBER: _ClassVar[int]
        log_time_ms: int
        lease_ms: int
        def __init__(self, log_time_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ...) -> None: ...
    class Sweep(_message.Message):
        __slots__ = ("is_disk_full",)
        IS_DISK_FULL_FIELD_NUMBER: _ClassVar[int]
        is_disk_full: bool
        def __init__(self, is_disk_full: bool = ...) -> None: ...
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    BARRIER_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    KEEP_MS_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    SWEEP_FIELD_NUMBER: _ClassVar[int]
    REVISION_FLOOR_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_FIELD_NUMBER: _ClassVar[int]
    RESTORE_ID_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    barrier: bool
    marker: BackupCommand.Marker
    keep_ms: int
    end: bool
    sweep: BackupCommand.Sweep
    revision_floor: int
    last_backup: LastBackup
    restore_id: bytes
    def __init__(self, instant: _Optional[bytes] = ..., barrier: bool = ..., marker: _Optional[_Union[BackupCommand.Marker, _Mapping]] = ..., keep_ms: _Optional[int] = ..., end: bool = ..., sweep: _Optional[_Union[BackupCommand.Sweep, _Mapping]] = ..., revision_floor: _Optional[int] = ..., last_backup: _Optional[_Union[LastBackup, _Mapping]] = ..., restore_id: _Optional[bytes] = ...) -> None: ...

class Catalog(_message.Message):
    __slots__ = ("version", "entries")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    version: int
    entries: _containers.RepeatedCompositeFieldContainer[CatalogEntry]
    def __init__(self, version: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[CatalogEntry, _Mapping]]] = ...) -> None: ...

class CatalogEntry(_message.Message):
    __slots__ = ("id", "name", "prefix", "fields", "attempt", "is_dropped")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    IS_DROPPED_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    prefix: bytes
    fields: _containers.RepeatedScalarFieldContainer[str]
    attempt: int
    is_dropped: bool
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., prefix: _Optional[bytes] = ..., fields: _Optional[_Iterable[str]] = ..., attempt: _Optional[int] = ..., is_dropped: bool = ...) -> None: ...

class GroupCatalog(_message.Message):
    __slots__ = ("catalog", "indexes")
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    catalog: Catalog
    indexes: _containers.RepeatedCompositeFieldContainer[LocalIndex]
    def __init__(self, catalog: _Optional[_Union[Catalog, _Mapping]] = ..., indexes: _Optional[_Iterable[_Union[LocalIndex, _Mapping]]] = ...) -> None: ...

class LocalIndex(_message.Message):
    __slots__ = ("entry", "state", "position", "records_done", "records_total", "records_failed", "failures")
    class State(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STATE_UNSPECIFIED: _ClassVar[LocalIndex.State]
        STATE_BUILDING: _ClassVar[LocalIndex.State]
        STATE_READY: _ClassVar[LocalIndex.State]
        STATE_FAILED: _ClassVar[LocalIndex.State]
        STATE_NAME_TAKEN: _ClassVar[LocalIndex.State]
        STATE_DROPPING: _ClassVar[LocalIndex.State]
        STATE_DROPPED: _ClassVar[LocalIndex.State]
    STATE_UNSPECIFIED: LocalIndex.State
    STATE_BUILDING: LocalIndex.State
    STATE_READY: LocalIndex.State
    STATE_FAILED: LocalIndex.State
    STATE_NAME_TAKEN: LocalIndex.State
    STATE_DROPPING: LocalIndex.State
    STATE_DROPPED: LocalIndex.State
    class Failure(_message.Message):
        __slots__ = ("key", "reason")
        KEY_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        key: bytes
        reason: str
        def __init__(self, key: _Optional[bytes] = ..., reason: _Optional[str] = ...) -> None: ...
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_DONE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FAILED_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    entry: CatalogEntry
    state: LocalIndex.State
    position: bytes
    records_done: int
    records_total: int
    records_failed: int
    failures: _containers.RepeatedCompositeFieldContainer[LocalIndex.Failure]
    def __init__(self, entry: _Optional[_Union[CatalogEntry, _Mapping]] = ..., state: _Optional[_Union[LocalIndex.State, str]] = ..., position: _Optional[bytes] = ..., records_done: _Optional[int] = ..., records_total: _Optional[int] = ..., records_failed: _Optional[int] = ..., failures: _Optional[_Iterable[_Union[LocalIndex.Failure, _Mapping]]] = ...) -> None: ...

class IndexCommand(_message.Message):
    __slots__ = ("catalog", "step", "expected_version")
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    catalog: Catalog
    step: IndexStep
    expected_version: int
    def __init__(self, catalog: _Optional[_Union[Catalog, _Mapping]] = ..., step: _Optional[_Union[IndexStep, _Mapping]] = ..., expected_version: _Optional[int] = ...) -> None: ...

class IndexStep(_message.Message):
    __slots__ = ("stamp", "id", "start", "next", "examined", "records")
    STAMP_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    stamp: int
    id: int
    start: bytes
    next: bytes
    examined: int
    records: _containers.RepeatedCompositeFieldContainer[StepRecord]
    def __init__(self, stamp: _Optional[int] = ..., id: _Optional[int] = ..., start: _Optional[bytes] = ..., next: _Optional[bytes] = ..., examined: _Optional[int] = ..., records: _Optional[_Iterable[_Union[StepRecord, _Mapping]]] = ...) -> None: ...

class StepRecord(_message.Message):
    __slots__ = ("key", "version", "entries", "problem")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    version: int
    entries: bytes
    problem: str
    def __init__(self, key: _Optional[bytes] = ..., version: _Optional[int] = ..., entries: _Optional[bytes] = ..., problem: _Optional[str] = ...) -> None: ...

class UnfinishedEntry(_message.Message):
    __slots__ = ("term", "history_changes", "commands", "version", "operations", "effects")
    TERM_FIELD_NUMBER: _ClassVar[int]
    HISTORY_CHANGES_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    EFFECTS_FIELD_NUMBER: _ClassVar[int]
    term: int
    history_changes: int
    commands: int
    version: int
    operations: int
    effects: bytes
    def __init__(self, term: _Optional[int] = ..., history_changes: _Optional[int] = ..., commands: _Optional[int] = ..., version: _Optional[int] = ..., operations: _Optional[int] = ..., effects: _Optional[bytes] = ...) -> None: ...

class HardState(_message.Message):
    __slots__ = ("term", "voted_for")
    TERM_FIELD_NUMBER: _ClassVar[int]
    VOTED_FOR_FIELD_NUMBER: _ClassVar[int]
    term: int
    voted_for: str
    def __init__(self, term: _Optional[int] = ..., voted_for: _Optional[str] = ...) -> None: ...

class ReplicaRecord(_message.Message):
    __slots__ = ("status", "replica_id", "reason", "last_valid_state", "loss_generation")
    STATUS_FIELD_NUMBER: _ClassVar[int]
    REPLICA_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    LAST_VALID_STATE_FIELD_NUMBER: _ClassVar[int]
    LOSS_GENERATION_FIELD_NUMBER: _ClassVar[int]
    status: ReplicaStatus
    replica_id: int
    reason: str
    last_valid_state: GroupState
    loss_generation: int
    def __init__(self, status: _Optional[_Union[ReplicaStatus, str]] = ..., replica_id: _Optional[int] = ..., reason: _Optional[str] = ..., last_valid_state: _Optional[_Union[GroupState, _Mapping]] = ..., loss_generation: _Optional[int] = ...) -> None: ...
