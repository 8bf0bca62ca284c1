from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Fate(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    FATE_UNSPECIFIED: _ClassVar[Fate]
    FATE_ABORT: _ClassVar[Fate]
    FATE_THEN: _ClassVar[Fate]
    FATE_OTHERWISE: _ClassVar[Fate]

class ReplicaStatus(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPLICA_STATUS_UNSPECIFIED: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_HEALTHY: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_DAMAGED: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_INSTALLING: _ClassVar[ReplicaStatus]
    REPLICA_STATUS_GONE: _ClassVar[ReplicaStatus]
FATE_UNSPECIFIED: Fate
FATE_ABORT: Fate
FATE_THEN: Fate
FATE_OTHERWISE: Fate
REPLICA_STATUS_UNSPECIFIED: ReplicaStatus
REPLICA_STATUS_HEALTHY: ReplicaStatus
REPLICA_STATUS_DAMAGED: ReplicaStatus
REPLICA_STATUS_INSTALLING: ReplicaStatus
REPLICA_STATUS_GONE: ReplicaStatus

class LogEntry(_message.Message):
    __slots__ = ("term", "log_time_ms", "commands", "configuration", "downtime_ms")
    TERM_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    DOWNTIME_MS_FIELD_NUMBER: _ClassVar[int]
    term: int
    log_time_ms: int
    commands: _containers.RepeatedScalarFieldContainer[bytes]
    configuration: Configuration
    downtime_ms: int
    def __init__(self, term: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., commands: _Optional[_Iterable[bytes]] = ..., configuration: _Optional[_Union[Configuration, _Mapping]] = ..., downtime_ms: _Optional[int] = ...) -> None: ...

class LogSummary(_message.Message):
    __slots__ = ("last_index", "last_header", "term_starts", "terms", "span_entries", "span_bytes")
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_HEADER_FIELD_NUMBER: _ClassVar[int]
    TERM_STARTS_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    SPAN_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    SPAN_BYTES_FIELD_NUMBER: _ClassVar[int]
    last_index: int
    last_header: bytes
    term_starts: _containers.RepeatedScalarFieldContainer[int]
    terms: _containers.RepeatedScalarFieldContainer[int]
    span_entries: _containers.RepeatedScalarFieldContainer[int]
    span_bytes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, last_index: _Optional[int] = ..., last_header: _Optional[bytes] = ..., term_starts: _Optional[_Iterable[int]] = ..., terms: _Optional[_Iterable[int]] = ..., span_entries: _Optional[_Iterable[int]] = ..., span_bytes: _Optional[_Iterable[int]] = ...) -> None: ...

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
    __slots__ = ("voters", "learners", "outgoing")
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    LEARNERS_FIELD_NUMBER: _ClassVar[int]
    OUTGOING_FIELD_NUMBER: _ClassVar[int]
    voters: _containers.RepeatedCompositeFieldContainer[Member]
    learners: _containers.RepeatedCompositeFieldContainer[Member]
    outgoing: _containers.RepeatedCompositeFieldContainer[Member]
    def __init__(self, voters: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., learners: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., outgoing: _Optional[_Iterable[_Union[Member, _Mapping]]] = ...) -> None: ...

class GroupState(_message.Message):
    __slots__ = ("applied_index", "applied_term", "revision", "log_time_ms", "keys", "bytes", "dedupe_records", "configuration", "configuration_index", "expiring_keys", "history_until_ms", "history_changes", "history_bytes", "history_excess_until_ms", "unfinished", "dedupe_bytes", "has_large_dedupe_table", "catalogs_adopted", "catalog_stamp", "has_unfinished_index", "instants", "skipped_after", "skipped_until", "last_backup", "restore_id", "journals", "mode", "last_point_ms", "slots", "expiry_stopped_ms", "recovered_modes", "prepared_parts", "prepared_bytes", "decisions", "claims", "has_unique_index", "postponed_records", "survey", "survey_position", "array_fields", "nesting_survey", "nested_indexes", "gapless_indexes", "scalar_fields", "history_epoch", "history_kept_ms", "history_bytes_max", "history_since_revision", "history_since_ms", "history_end", "history_dropped_changes", "history_dropped_bytes", "history_dropped_until", "history_fits_entries", "history_entry_bytes", "downtime_ms")
    class Survey(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        SURVEY_UNSPECIFIED: _ClassVar[GroupState.Survey]
        SURVEY_UNDER_WAY: _ClassVar[GroupState.Survey]
        SURVEY_DONE: _ClassVar[GroupState.Survey]
    SURVEY_UNSPECIFIED: GroupState.Survey
    SURVEY_UNDER_WAY: GroupState.Survey
    SURVEY_DONE: GroupState.Survey
    class HistoryEnd(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        HISTORY_END_UNSPECIFIED: _ClassVar[GroupState.HistoryEnd]
        HISTORY_END_SIZE: _ClassVar[GroupState.HistoryEnd]
        HISTORY_END_TIME: _ClassVar[GroupState.HistoryEnd]
        HISTORY_END_DROP: _ClassVar[GroupState.HistoryEnd]
        HISTORY_END_DAMAGE: _ClassVar[GroupState.HistoryEnd]
    HISTORY_END_UNSPECIFIED: GroupState.HistoryEnd
    HISTORY_END_SIZE: GroupState.HistoryEnd
    HISTORY_END_TIME: GroupState.HistoryEnd
    HISTORY_END_DROP: GroupState.HistoryEnd
    HISTORY_END_DAMAGE: GroupState.HistoryEnd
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
    HAS_LARGE_DEDUPE_TABLE_FIELD_NUMBER: _ClassVar[int]
    CATALOGS_ADOPTED_FIELD_NUMBER: _ClassVar[int]
    CATALOG_STAMP_FIELD_NUMBER: _ClassVar[int]
    HAS_UNFINISHED_INDEX_FIELD_NUMBER: _ClassVar[int]
    INSTANTS_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_AFTER_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_FIELD_NUMBER: _ClassVar[int]
    RESTORE_ID_FIELD_NUMBER: _ClassVar[int]
    JOURNALS_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    LAST_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_STOPPED_MS_FIELD_NUMBER: _ClassVar[int]
    RECOVERED_MODES_FIELD_NUMBER: _ClassVar[int]
    PREPARED_PARTS_FIELD_NUMBER: _ClassVar[int]
    PREPARED_BYTES_FIELD_NUMBER: _ClassVar[int]
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    HAS_UNIQUE_INDEX_FIELD_NUMBER: _ClassVar[int]
    POSTPONED_RECORDS_FIELD_NUMBER: _ClassVar[int]
    SURVEY_FIELD_NUMBER: _ClassVar[int]
    SURVEY_POSITION_FIELD_NUMBER: _ClassVar[int]
    ARRAY_FIELDS_FIELD_NUMBER: _ClassVar[int]
    NESTING_SURVEY_FIELD_NUMBER: _ClassVar[int]
    NESTED_INDEXES_FIELD_NUMBER: _ClassVar[int]
    GAPLESS_INDEXES_FIELD_NUMBER: _ClassVar[int]
    SCALAR_FIELDS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    HISTORY_KEPT_MS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SINCE_REVISION_FIELD_NUMBER: _ClassVar[int]
    HISTORY_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_END_FIELD_NUMBER: _ClassVar[int]
    HISTORY_DROPPED_CHANGES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_DROPPED_BYTES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_DROPPED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FITS_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_ENTRY_BYTES_FIELD_NUMBER: _ClassVar[int]
    DOWNTIME_MS_FIELD_NUMBER: _ClassVar[int]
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
    has_large_dedupe_table: bool
    catalogs_adopted: int
    catalog_stamp: int
    has_unfinished_index: bool
    instants: _containers.RepeatedCompositeFieldContainer[KeptInstant]
    skipped_after: int
    skipped_until: int
    last_backup: LastBackup
    restore_id: bytes
    journals: _containers.RepeatedCompositeFieldContainer[Journal]
    mode: GroupMode
    last_point_ms: int
    slots: _containers.RepeatedCompositeFieldContainer[Slot]
    expiry_stopped_ms: int
    recovered_modes: _containers.RepeatedCompositeFieldContainer[RecoveredMode]
    prepared_parts: int
    prepared_bytes: int
    decisions: int
    claims: int
    has_unique_index: bool
    postponed_records: int
    survey: GroupState.Survey
    survey_position: bytes
    array_fields: _containers.RepeatedScalarFieldContainer[int]
    nesting_survey: GroupState.Survey
    nested_indexes: _containers.RepeatedScalarFieldContainer[int]
    gapless_indexes: _containers.RepeatedScalarFieldContainer[int]
    scalar_fields: _containers.RepeatedScalarFieldContainer[int]
    history_epoch: int
    history_kept_ms: int
    history_bytes_max: int
    history_since_revision: int
    history_since_ms: int
    history_end: GroupState.HistoryEnd
    history_dropped_changes: int
    history_dropped_bytes: int
    history_dropped_until: int
    history_fits_entries: bool
    history_entry_bytes: int
    downtime_ms: int
    def __init__(self, applied_index: _Optional[int] = ..., applied_term: _Optional[int] = ..., revision: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., dedupe_records: _Optional[int] = ..., configuration: _Optional[_Union[Configuration, _Mapping]] = ..., configuration_index: _Optional[int] = ..., expiring_keys: _Optional[int] = ..., history_until_ms: _Optional[int] = ..., history_changes: _Optional[int] = ..., history_bytes: _Optional[int] = ..., history_excess_until_ms: _Optional[int] = ..., unfinished: _Optional[_Union[UnfinishedEntry, _Mapping]] = ..., dedupe_bytes: _Optional[int] = ..., has_large_dedupe_table: bool = ..., catalogs_adopted: _Optional[int] = ..., catalog_stamp: _Optional[int] = ..., has_unfinished_index: bool = ..., instants: _Optional[_Iterable[_Union[KeptInstant, _Mapping]]] = ..., skipped_after: _Optional[int] = ..., skipped_until: _Optional[int] = ..., last_backup: _Optional[_Union[LastBackup, _Mapping]] = ..., restore_id: _Optional[bytes] = ..., journals: _Optional[_Iterable[_Union[Journal, _Mapping]]] = ..., mode: _Optional[_Union[GroupMode, _Mapping]] = ..., last_point_ms: _Optional[int] = ..., slots: _Optional[_Iterable[_Union[Slot, _Mapping]]] = ..., expiry_stopped_ms: _Optional[int] = ..., recovered_modes: _Optional[_Iterable[_Union[RecoveredMode, _Mapping]]] = ..., prepared_parts: _Optional[int] = ..., prepared_bytes: _Optional[int] = ..., decisions: _Optional[int] = ..., claims: _Optional[int] = ..., has_unique_index: bool = ..., postponed_records: _Optional[int] = ..., survey: _Optional[_Union[GroupState.Survey, str]] = ..., survey_position: _Optional[bytes] = ..., array_fields: _Optional[_Iterable[int]] = ..., nesting_survey: _Optional[_Union[GroupState.Survey, str]] = ..., nested_indexes: _Optional[_Iterable[int]] = ..., gapless_indexes: _Optional[_Iterable[int]] = ..., scalar_fields: _Optional[_Iterable[int]] = ..., history_epoch: _Optional[int] = ..., history_kept_ms: _Optional[int] = ..., history_bytes_max: _Optional[int] = ..., history_since_revision: _Optional[int] = ..., history_since_ms: _Optional[int] = ..., history_end: _Optional[_Union[GroupState.HistoryEnd, str]] = ..., history_dropped_changes: _Optional[int] = ..., history_dropped_bytes: _Optional[int] = ..., history_dropped_until: _Optional[int] = ..., history_fits_entries: bool = ..., history_entry_bytes: _Optional[int] = ..., downtime_ms: _Optional[int] = ...) -> None: ...

class TransactionStep(_message.Message):
    __slots__ = ("attempt", "prepare", "decide", "finish", "inquire", "forget", "finished", "may_wait", "is_read_only")
    class Prepare(_message.Message):
        __slots__ = ("home", "attempt_anchor_ms", "gateway", "written_keys", "read_keys", "claims", "probes", "stores_no_report", "is_ordered_early")
        HOME_FIELD_NUMBER: _ClassVar[int]
        ATTEMPT_ANCHOR_MS_FIELD_NUMBER: _ClassVar[int]
        GATEWAY_FIELD_NUMBER: _ClassVar[int]
        WRITTEN_KEYS_FIELD_NUMBER: _ClassVar[int]
        READ_KEYS_FIELD_NUMBER: _ClassVar[int]
        CLAIMS_FIELD_NUMBER: _ClassVar[int]
        PROBES_FIELD_NUMBER: _ClassVar[int]
        STORES_NO_REPORT_FIELD_NUMBER: _ClassVar[int]
        IS_ORDERED_EARLY_FIELD_NUMBER: _ClassVar[int]
        home: int
        attempt_anchor_ms: int
        gateway: str
        written_keys: _containers.RepeatedScalarFieldContainer[bytes]
        read_keys: _containers.RepeatedScalarFieldContainer[bytes]
        claims: _containers.RepeatedCompositeFieldContainer[Claim]
        probes: _containers.RepeatedCompositeFieldContainer[UniqueEntry]
        stores_no_report: bool
        is_ordered_early: bool
        def __init__(self, home: _Optional[int] = ..., attempt_anchor_ms: _Optional[int] = ..., gateway: _Optional[str] = ..., written_keys: _Optional[_Iterable[bytes]] = ..., read_keys: _Optional[_Iterable[bytes]] = ..., claims: _Optional[_Iterable[_Union[Claim, _Mapping]]] = ..., probes: _Optional[_Iterable[_Union[UniqueEntry, _Mapping]]] = ..., stores_no_report: bool = ..., is_ordered_early: bool = ...) -> None: ...
    class Decide(_message.Message):
        __slots__ = ("attempt_anchor_ms", "fingerprint", "comparisons_fail", "then", "otherwise", "grants")
        ATTEMPT_ANCHOR_MS_FIELD_NUMBER: _ClassVar[int]
        FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
        COMPARISONS_FAIL_FIELD_NUMBER: _ClassVar[int]
        THEN_FIELD_NUMBER: _ClassVar[int]
        OTHERWISE_FIELD_NUMBER: _ClassVar[int]
        GRANTS_FIELD_NUMBER: _ClassVar[int]
        attempt_anchor_ms: int
        fingerprint: bytes
        comparisons_fail: bool
        then: Branch
        otherwise: Branch
        grants: _containers.RepeatedCompositeFieldContainer[Grant]
        def __init__(self, attempt_anchor_ms: _Optional[int] = ..., fingerprint: _Optional[bytes] = ..., comparisons_fail: bool = ..., then: _Optional[_Union[Branch, _Mapping]] = ..., otherwise: _Optional[_Union[Branch, _Mapping]] = ..., grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ...) -> None: ...
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    PREPARE_FIELD_NUMBER: _ClassVar[int]
    DECIDE_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    INQUIRE_FIELD_NUMBER: _ClassVar[int]
    FORGET_FIELD_NUMBER: _ClassVar[int]
    FINISHED_FIELD_NUMBER: _ClassVar[int]
    MAY_WAIT_FIELD_NUMBER: _ClassVar[int]
    IS_READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    attempt: bytes
    prepare: TransactionStep.Prepare
    decide: TransactionStep.Decide
    finish: Fate
    inquire: bool
    forget: bool
    finished: _containers.RepeatedScalarFieldContainer[bytes]
    may_wait: bool
    is_read_only: bool
    def __init__(self, attempt: _Optional[bytes] = ..., prepare: _Optional[_Union[TransactionStep.Prepare, _Mapping]] = ..., decide: _Optional[_Union[TransactionStep.Decide, _Mapping]] = ..., finish: _Optional[_Union[Fate, str]] = ..., inquire: bool = ..., forget: bool = ..., finished: _Optional[_Iterable[bytes]] = ..., may_wait: bool = ..., is_read_only: bool = ...) -> None: ...

class PartName(_message.Message):
    __slots__ = ("group", "id", "anchor_ms", "positions")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    ANCHOR_MS_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    group: int
    id: bytes
    anchor_ms: int
    positions: bytes
    def __init__(self, group: _Optional[int] = ..., id: _Optional[bytes] = ..., anchor_ms: _Optional[int] = ..., positions: _Optional[bytes] = ...) -> None: ...

class Branch(_message.Message):
    __slots__ = ("parts", "positions", "refusal", "refused_at", "read_bytes", "gained")
    PARTS_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    REFUSED_AT_FIELD_NUMBER: _ClassVar[int]
    READ_BYTES_FIELD_NUMBER: _ClassVar[int]
    GAINED_FIELD_NUMBER: _ClassVar[int]
    parts: _containers.RepeatedCompositeFieldContainer[PartName]
    positions: bytes
    refusal: bytes
    refused_at: int
    read_bytes: int
    gained: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, parts: _Optional[_Iterable[_Union[PartName, _Mapping]]] = ..., positions: _Optional[bytes] = ..., refusal: _Optional[bytes] = ..., refused_at: _Optional[int] = ..., read_bytes: _Optional[int] = ..., gained: _Optional[_Iterable[int]] = ...) -> None: ...

class Decision(_message.Message):
    __slots__ = ("attempt", "fate", "parts", "positions", "log_time_ms")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    FATE_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    attempt: bytes
    fate: Fate
    parts: _containers.RepeatedCompositeFieldContainer[PartName]
    positions: bytes
    log_time_ms: int
    def __init__(self, attempt: _Optional[bytes] = ..., fate: _Optional[_Union[Fate, str]] = ..., parts: _Optional[_Iterable[_Union[PartName, _Mapping]]] = ..., positions: _Optional[bytes] = ..., log_time_ms: _Optional[int] = ...) -> None: ...

class PreparedPart(_message.Message):
    __slots__ = ("command", "report", "term", "log_time_ms")
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    REPORT_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    command: bytes
    report: Report
    term: int
    log_time_ms: int
    def __init__(self, command: _Optional[bytes] = ..., report: _Optional[_Union[Report, _Mapping]] = ..., term: _Optional[int] = ..., log_time_ms: _Optional[int] = ...) -> None: ...

class Report(_message.Message):
    __slots__ = ("comparisons_fail", "then", "otherwise", "claims", "found")
    class OfBranch(_message.Message):
        __slots__ = ("refusal", "refused_at", "read_bytes", "gained", "lost")
        REFUSAL_FIELD_NUMBER: _ClassVar[int]
        REFUSED_AT_FIELD_NUMBER: _ClassVar[int]
        READ_BYTES_FIELD_NUMBER: _ClassVar[int]
        GAINED_FIELD_NUMBER: _ClassVar[int]
        LOST_FIELD_NUMBER: _ClassVar[int]
        refusal: bytes
        refused_at: int
        read_bytes: int
        gained: _containers.RepeatedCompositeFieldContainer[UniqueEntry]
        lost: _containers.RepeatedCompositeFieldContainer[UniqueEntry]
        def __init__(self, refusal: _Optional[bytes] = ..., refused_at: _Optional[int] = ..., read_bytes: _Optional[int] = ..., gained: _Optional[_Iterable[_Union[UniqueEntry, _Mapping]]] = ..., lost: _Optional[_Iterable[_Union[UniqueEntry, _Mapping]]] = ...) -> None: ...
    COMPARISONS_FAIL_FIELD_NUMBER: _ClassVar[int]
    THEN_FIELD_NUMBER: _ClassVar[int]
    OTHERWISE_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    comparisons_fail: bool
    then: Report.OfBranch
    otherwise: Report.OfBranch
    claims: _containers.RepeatedCompositeFieldContainer[Claim]
    found: _containers.RepeatedCompositeFieldContainer[UniqueEntry]
    def __init__(self, comparisons_fail: bool = ..., then: _Optional[_Union[Report.OfBranch, _Mapping]] = ..., otherwise: _Optional[_Union[Report.OfBranch, _Mapping]] = ..., claims: _Optional[_Iterable[_Union[Claim, _Mapping]]] = ..., found: _Optional[_Iterable[_Union[UniqueEntry, _Mapping]]] = ...) -> None: ...

class UniqueEntry(_message.Message):
    __slots__ = ("entry", "key", "position")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    entry: bytes
    key: bytes
    position: int
    def __init__(self, entry: _Optional[bytes] = ..., key: _Optional[bytes] = ..., position: _Optional[int] = ...) -> None: ...

class Claim(_message.Message):
    __slots__ = ("entry", "keys")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    entry: bytes
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, entry: _Optional[bytes] = ..., keys: _Optional[_Iterable[bytes]] = ...) -> None: ...

class Grant(_message.Message):
    __slots__ = ("entry", "keys", "holder")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    entry: bytes
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    holder: bytes
    def __init__(self, entry: _Optional[bytes] = ..., keys: _Optional[_Iterable[bytes]] = ..., holder: _Optional[bytes] = ...) -> None: ...

class CommittedPart(_message.Message):
    __slots__ = ("group", "id", "fate")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    FATE_FIELD_NUMBER: _ClassVar[int]
    group: int
    id: bytes
    fate: Fate
    def __init__(self, group: _Optional[int] = ..., id: _Optional[bytes] = ..., fate: _Optional[_Union[Fate, str]] = ...) -> None: ...

class KeptInstant(_message.Message):
    __slots__ = ("id", "marker", "revision", "log_time_ms", "keys", "bytes", "until_ms", "preserved_bytes", "has_ended", "swept_until", "expiry_stopped_ms")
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
    EXPIRY_STOPPED_MS_FIELD_NUMBER: _ClassVar[int]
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
    expiry_stopped_ms: int
    def __init__(self, id: _Optional[bytes] = ..., marker: _Optional[int] = ..., revision: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., until_ms: _Optional[int] = ..., preserved_bytes: _Optional[int] = ..., has_ended: bool = ..., swept_until: _Optional[bytes] = ..., expiry_stopped_ms: _Optional[int] = ...) -> None: ...

class Journal(_message.Message):
    __slots__ = ("id", "marker", "first", "current", "current_bytes", "until_ms", "swept_until", "earlier_bytes", "witnessed")
    class Witnessed(_message.Message):
        __slots__ = ("marker", "tag")
        MARKER_FIELD_NUMBER: _ClassVar[int]
        TAG_FIELD_NUMBER: _ClassVar[int]
        marker: int
        tag: bytes
        def __init__(self, marker: _Optional[int] = ..., tag: _Optional[bytes] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    MARKER_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    CURRENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    SWEPT_UNTIL_FIELD_NUMBER: _ClassVar[int]
    EARLIER_BYTES_FIELD_NUMBER: _ClassVar[int]
    WITNESSED_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    marker: int
    first: int
    current: int
    current_bytes: int
    until_ms: int
    swept_until: bytes
    earlier_bytes: int
    witnessed: _containers.RepeatedCompositeFieldContainer[Journal.Witnessed]
    def __init__(self, id: _Optional[bytes] = ..., marker: _Optional[int] = ..., first: _Optional[int] = ..., current: _Optional[int] = ..., current_bytes: _Optional[int] = ..., until_ms: _Optional[int] = ..., swept_until: _Optional[bytes] = ..., earlier_bytes: _Optional[int] = ..., witnessed: _Optional[_Iterable[_Union[Journal.Witnessed, _Mapping]]] = ...) -> None: ...

class GroupMode(_message.Message):
    __slots__ = ("kind", "step", "position", "point_ms", "request_id", "cluster_id", "stops_expiry", "brief_position")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[GroupMode.Kind]
        KIND_NORMAL: _ClassVar[GroupMode.Kind]
        KIND_FROZEN: _ClassVar[GroupMode.Kind]
        KIND_STANDBY: _ClassVar[GroupMode.Kind]
    KIND_UNSPECIFIED: GroupMode.Kind
    KIND_NORMAL: GroupMode.Kind
    KIND_FROZEN: GroupMode.Kind
    KIND_STANDBY: GroupMode.Kind
    KIND_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    POINT_MS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    STOPS_EXPIRY_FIELD_NUMBER: _ClassVar[int]
    BRIEF_POSITION_FIELD_NUMBER: _ClassVar[int]
    kind: GroupMode.Kind
    step: int
    position: bytes
    point_ms: int
    request_id: bytes
    cluster_id: str
    stops_expiry: bool
    brief_position: bytes
    def __init__(self, kind: _Optional[_Union[GroupMode.Kind, str]] = ..., step: _Optional[int] = ..., position: _Optional[bytes] = ..., point_ms: _Optional[int] = ..., request_id: _Optional[bytes] = ..., cluster_id: _Optional[str] = ..., stops_expiry: bool = ..., brief_position: _Optional[bytes] = ...) -> None: ...

class RecoveredMode(_message.Message):
    __slots__ = ("mode", "after_term")
    MODE_FIELD_NUMBER: _ClassVar[int]
    AFTER_TERM_FIELD_NUMBER: _ClassVar[int]
    mode: GroupMode
    after_term: int
    def __init__(self, mode: _Optional[_Union[GroupMode, _Mapping]] = ..., after_term: _Optional[int] = ...) -> None: ...

class Slot(_message.Message):
    __slots__ = ("name", "journal", "last_point_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    LAST_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    journal: bytes
    last_point_ms: int
    def __init__(self, name: _Optional[str] = ..., journal: _Optional[bytes] = ..., last_point_ms: _Optional[int] = ...) -> None: ...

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
    __slots__ = ("instant", "barrier", "marker", "keep_ms", "end", "sweep", "revision_floor", "last_backup", "end_journal", "last_point_ms", "mode", "slot", "restore_id")
    class Marker(_message.Message):
        __slots__ = ("log_time_ms", "lease_ms", "committed", "begins_journal", "kept_from", "is_witnessed")
        LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
        LEASE_MS_FIELD_NUMBER: _ClassVar[int]
        COMMITTED_FIELD_NUMBER: _ClassVar[int]
        BEGINS_JOURNAL_FIELD_NUMBER: _ClassVar[int]
        KEPT_FROM_FIELD_NUMBER: _ClassVar[int]
        IS_WITNESSED_FIELD_NUMBER: _ClassVar[int]
        log_time_ms: int
        lease_ms: int
        committed: _containers.RepeatedCompositeFieldContainer[CommittedPart]
        begins_journal: bool
        kept_from: int
        is_witnessed: bool
        def __init__(self, log_time_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ..., committed: _Optional[_Iterable[_Union[CommittedPart, _Mapping]]] = ..., begins_journal: bool = ..., kept_from: _Optional[int] = ..., is_witnessed: bool = ...) -> None: ...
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
    END_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    LAST_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    RESTORE_ID_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    barrier: bool
    marker: BackupCommand.Marker
    keep_ms: int
    end: bool
    sweep: BackupCommand.Sweep
    revision_floor: int
    last_backup: LastBackup
    end_journal: bool
    last_point_ms: int
    mode: GroupMode
    slot: Slot
    restore_id: bytes
    def __init__(self, instant: _Optional[bytes] = ..., barrier: bool = ..., marker: _Optional[_Union[BackupCommand.Marker, _Mapping]] = ..., keep_ms: _Optional[int] = ..., end: bool = ..., sweep: _Optional[_Union[BackupCommand.Sweep, _Mapping]] = ..., revision_floor: _Optional[int] = ..., last_backup: _Optional[_Union[LastBackup, _Mapping]] = ..., end_journal: bool = ..., last_point_ms: _Optional[int] = ..., mode: _Optional[_Union[GroupMode, _Mapping]] = ..., slot: _Optional[_Union[Slot, _Mapping]] = ..., restore_id: _Optional[bytes] = ...) -> None: ...

class Catalog(_message.Message):
    __slots__ = ("version", "entries")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    version: int
    entries: _containers.RepeatedCompositeFieldContainer[CatalogEntry]
    def __init__(self, version: _Optional[int] = ..., entries: _Optional[_Iterable[_Union[CatalogEntry, _Mapping]]] = ...) -> None: ...

class CatalogEntry(_message.Message):
    __slots__ = ("id", "name", "prefix", "fields", "attempt", "is_dropped", "is_unique", "has_failed", "rules", "is_successor", "token_id", "claims_cluster_id", "filter", "started_by")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    IS_DROPPED_FIELD_NUMBER: _ClassVar[int]
    IS_UNIQUE_FIELD_NUMBER: _ClassVar[int]
    HAS_FAILED_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    IS_SUCCESSOR_FIELD_NUMBER: _ClassVar[int]
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    STARTED_BY_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    prefix: bytes
    fields: _containers.RepeatedScalarFieldContainer[str]
    attempt: int
    is_dropped: bool
    is_unique: bool
    has_failed: bool
    rules: int
    is_successor: bool
    token_id: int
    claims_cluster_id: str
    filter: str
    started_by: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., prefix: _Optional[bytes] = ..., fields: _Optional[_Iterable[str]] = ..., attempt: _Optional[int] = ..., is_dropped: bool = ..., is_unique: bool = ..., has_failed: bool = ..., rules: _Optional[int] = ..., is_successor: bool = ..., token_id: _Optional[int] = ..., claims_cluster_id: _Optional[str] = ..., filter: _Optional[str] = ..., started_by: _Optional[str] = ...) -> None: ...

class GroupCatalog(_message.Message):
    __slots__ = ("catalog", "indexes")
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    catalog: Catalog
    indexes: _containers.RepeatedCompositeFieldContainer[LocalIndex]
    def __init__(self, catalog: _Optional[_Union[Catalog, _Mapping]] = ..., indexes: _Optional[_Iterable[_Union[LocalIndex, _Mapping]]] = ...) -> None: ...

class GroupCatalogOutline(_message.Message):
    __slots__ = ("catalog", "indexes")
    class Index(_message.Message):
        __slots__ = ("entry", "state")
        ENTRY_FIELD_NUMBER: _ClassVar[int]
        STATE_FIELD_NUMBER: _ClassVar[int]
        entry: _containers.RepeatedScalarFieldContainer[bytes]
        state: LocalIndex.State
        def __init__(self, entry: _Optional[_Iterable[bytes]] = ..., state: _Optional[_Union[LocalIndex.State, str]] = ...) -> None: ...
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    catalog: _containers.RepeatedScalarFieldContainer[bytes]
    indexes: _containers.RepeatedCompositeFieldContainer[GroupCatalogOutline.Index]
    def __init__(self, catalog: _Optional[_Iterable[bytes]] = ..., indexes: _Optional[_Iterable[_Union[GroupCatalogOutline.Index, _Mapping]]] = ...) -> None: ...

class LocalIndex(_message.Message):
    __slots__ = ("entry", "state", "position", "records_done", "records_total", "records_failed", "failures", "records_without_entries", "records_filtered_out", "needs_second_pass", "is_claiming", "entries_done")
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
        __slots__ = ("key", "reason", "other_key")
        KEY_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        OTHER_KEY_FIELD_NUMBER: _ClassVar[int]
        key: bytes
        reason: str
        other_key: bytes
        def __init__(self, key: _Optional[bytes] = ..., reason: _Optional[str] = ..., other_key: _Optional[bytes] = ...) -> None: ...
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_DONE_FIELD_NUMBER: _ClassVar[int]
    RECORDS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FAILED_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    RECORDS_WITHOUT_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FILTERED_OUT_FIELD_NUMBER: _ClassVar[int]
    NEEDS_SECOND_PASS_FIELD_NUMBER: _ClassVar[int]
    IS_CLAIMING_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_DONE_FIELD_NUMBER: _ClassVar[int]
    entry: CatalogEntry
    state: LocalIndex.State
    position: bytes
    records_done: int
    records_total: int
    records_failed: int
    failures: _containers.RepeatedCompositeFieldContainer[LocalIndex.Failure]
    records_without_entries: int
    records_filtered_out: int
    needs_second_pass: bool
    is_claiming: bool
    entries_done: int
    def __init__(self, entry: _Optional[_Union[CatalogEntry, _Mapping]] = ..., state: _Optional[_Union[LocalIndex.State, str]] = ..., position: _Optional[bytes] = ..., records_done: _Optional[int] = ..., records_total: _Optional[int] = ..., records_failed: _Optional[int] = ..., failures: _Optional[_Iterable[_Union[LocalIndex.Failure, _Mapping]]] = ..., records_without_entries: _Optional[int] = ..., records_filtered_out: _Optional[int] = ..., needs_second_pass: bool = ..., is_claiming: bool = ..., entries_done: _Optional[int] = ...) -> None: ...

class IndexCommand(_message.Message):
    __slots__ = ("catalog", "step", "survey_step", "free_claims", "claim_step", "expected_version", "begins_survey", "begins_nesting_survey", "tracks_gaps", "tracks_scalars")
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    SURVEY_STEP_FIELD_NUMBER: _ClassVar[int]
    FREE_CLAIMS_FIELD_NUMBER: _ClassVar[int]
    CLAIM_STEP_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    BEGINS_SURVEY_FIELD_NUMBER: _ClassVar[int]
    BEGINS_NESTING_SURVEY_FIELD_NUMBER: _ClassVar[int]
    TRACKS_GAPS_FIELD_NUMBER: _ClassVar[int]
    TRACKS_SCALARS_FIELD_NUMBER: _ClassVar[int]
    catalog: Catalog
    step: IndexStep
    survey_step: SurveyStep
    free_claims: FreeClaims
    claim_step: ClaimStep
    expected_version: int
    begins_survey: bool
    begins_nesting_survey: bool
    tracks_gaps: bool
    tracks_scalars: bool
    def __init__(self, catalog: _Optional[_Union[Catalog, _Mapping]] = ..., step: _Optional[_Union[IndexStep, _Mapping]] = ..., survey_step: _Optional[_Union[SurveyStep, _Mapping]] = ..., free_claims: _Optional[_Union[FreeClaims, _Mapping]] = ..., claim_step: _Optional[_Union[ClaimStep, _Mapping]] = ..., expected_version: _Optional[int] = ..., begins_survey: bool = ..., begins_nesting_survey: bool = ..., tracks_gaps: bool = ..., tracks_scalars: bool = ...) -> None: ...

class SurveyStep(_message.Message):
    __slots__ = ("start", "next", "array_fields", "covers_nesting", "nested_indexes")
    START_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    ARRAY_FIELDS_FIELD_NUMBER: _ClassVar[int]
    COVERS_NESTING_FIELD_NUMBER: _ClassVar[int]
    NESTED_INDEXES_FIELD_NUMBER: _ClassVar[int]
    start: bytes
    next: bytes
    array_fields: _containers.RepeatedScalarFieldContainer[int]
    covers_nesting: bool
    nested_indexes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, start: _Optional[bytes] = ..., next: _Optional[bytes] = ..., array_fields: _Optional[_Iterable[int]] = ..., covers_nesting: bool = ..., nested_indexes: _Optional[_Iterable[int]] = ...) -> None: ...

class IndexStep(_message.Message):
    __slots__ = ("stamp", "id", "start", "next", "examined", "records", "records_without_entries", "records_filtered_out", "has_gap", "defers_claims", "ended_scalars")
    STAMP_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_WITHOUT_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FILTERED_OUT_FIELD_NUMBER: _ClassVar[int]
    HAS_GAP_FIELD_NUMBER: _ClassVar[int]
    DEFERS_CLAIMS_FIELD_NUMBER: _ClassVar[int]
    ENDED_SCALARS_FIELD_NUMBER: _ClassVar[int]
    stamp: int
    id: int
    start: bytes
    next: bytes
    examined: int
    records: _containers.RepeatedCompositeFieldContainer[StepRecord]
    records_without_entries: int
    records_filtered_out: int
    has_gap: bool
    defers_claims: bool
    ended_scalars: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, stamp: _Optional[int] = ..., id: _Optional[int] = ..., start: _Optional[bytes] = ..., next: _Optional[bytes] = ..., examined: _Optional[int] = ..., records: _Optional[_Iterable[_Union[StepRecord, _Mapping]]] = ..., records_without_entries: _Optional[int] = ..., records_filtered_out: _Optional[int] = ..., has_gap: bool = ..., defers_claims: bool = ..., ended_scalars: _Optional[_Iterable[int]] = ...) -> None: ...

class FreeClaims(_message.Message):
    __slots__ = ("entries", "keys")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, entries: _Optional[_Iterable[bytes]] = ..., keys: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ClaimStep(_message.Message):
    __slots__ = ("attempt", "id", "start", "next", "examined", "duplicates")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    DUPLICATES_FIELD_NUMBER: _ClassVar[int]
    attempt: int
    id: int
    start: bytes
    next: bytes
    examined: int
    duplicates: _containers.RepeatedCompositeFieldContainer[LocalIndex.Failure]
    def __init__(self, attempt: _Optional[int] = ..., id: _Optional[int] = ..., start: _Optional[bytes] = ..., next: _Optional[bytes] = ..., examined: _Optional[int] = ..., duplicates: _Optional[_Iterable[_Union[LocalIndex.Failure, _Mapping]]] = ...) -> None: ...

class StepRecord(_message.Message):
    __slots__ = ("key", "version", "entries", "problem", "other_key")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    OTHER_KEY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    version: int
    entries: bytes
    problem: str
    other_key: bytes
    def __init__(self, key: _Optional[bytes] = ..., version: _Optional[int] = ..., entries: _Optional[bytes] = ..., problem: _Optional[str] = ..., other_key: _Optional[bytes] = ...) -> None: ...

class UnfinishedEntry(_message.Message):
    __slots__ = ("term", "history_changes", "commands", "version", "operations", "effects", "range_bytes", "index_rows")
    TERM_FIELD_NUMBER: _ClassVar[int]
    HISTORY_CHANGES_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    EFFECTS_FIELD_NUMBER: _ClassVar[int]
    RANGE_BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEX_ROWS_FIELD_NUMBER: _ClassVar[int]
    term: int
    history_changes: int
    commands: int
    version: int
    operations: int
    effects: bytes
    range_bytes: int
    index_rows: int
    def __init__(self, term: _Optional[int] = ..., history_changes: _Optional[int] = ..., commands: _Optional[int] = ..., version: _Optional[int] = ..., operations: _Optional[int] = ..., effects: _Optional[bytes] = ..., range_bytes: _Optional[int] = ..., index_rows: _Optional[int] = ...) -> None: ...

class HardState(_message.Message):
    __slots__ = ("term", "voted_for")
    TERM_FIELD_NUMBER: _ClassVar[int]
    VOTED_FOR_FIELD_NUMBER: _ClassVar[int]
    term: int
    voted_for: str
    def __init__(self, term: _Optional[int] = ..., voted_for: _Optional[str] = ...) -> None: ...

class ReplicaRecord(_message.Message):
    __slots__ = ("status", "replica_id", "reason", "last_valid_state", "loss_generation", "unsafe_sources")
    STATUS_FIELD_NUMBER: _ClassVar[int]
    REPLICA_ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    LAST_VALID_STATE_FIELD_NUMBER: _ClassVar[int]
    LOSS_GENERATION_FIELD_NUMBER: _ClassVar[int]
    UNSAFE_SOURCES_FIELD_NUMBER: _ClassVar[int]
    status: ReplicaStatus
    replica_id: int
    reason: str
    last_valid_state: GroupState
    loss_generation: int
    unsafe_sources: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, status: _Optional[_Union[ReplicaStatus, str]] = ..., replica_id: _Optional[int] = ..., reason: _Optional[str] = ..., last_valid_state: _Optional[_Union[GroupState, _Mapping]] = ..., loss_generation: _Optional[int] = ..., unsafe_sources: _Optional[_Iterable[str]] = ...) -> None: ...
