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
    __slots__ = ("applied_index", "applied_term", "revision", "log_time_ms", "keys", "bytes", "dedupe_records", "configuration", "configuration_index", "expiring_keys", "history_until_ms", "history_changes", "history_bytes", "history_excess_until_ms", "unfinished", "dedupe_bytes")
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
    def __init__(self, applied_index: _Optional[int] = ..., applied_term: _Optional[int] = ..., revision: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., dedupe_records: _Optional[int] = ..., configuration: _Optional[_Union[Configuration, _Mapping]] = ..., configuration_index: _Optional[int] = ..., expiring_keys: _Optional[int] = ..., history_until_ms: _Optional[int] = ..., history_changes: _Optional[int] = ..., history_bytes: _Optional[int] = ..., history_excess_until_ms: _Optional[int] = ..., unfinished: _Optional[_Union[UnfinishedEntry, _Mapping]] = ..., dedupe_bytes: _Optional[int] = ...) -> None: ...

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
