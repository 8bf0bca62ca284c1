from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CountUsageRequest(_message.Message):
    __slots__ = ("prefix", "separators", "depth", "limit", "max_age_ms", "partition", "count_id")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SEPARATORS_FIELD_NUMBER: _ClassVar[int]
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    MAX_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    COUNT_ID_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    separators: bytes
    depth: int
    limit: int
    max_age_ms: int
    partition: int
    count_id: bytes
    def __init__(self, prefix: _Optional[bytes] = ..., separators: _Optional[bytes] = ..., depth: _Optional[int] = ..., limit: _Optional[int] = ..., max_age_ms: _Optional[int] = ..., partition: _Optional[int] = ..., count_id: _Optional[bytes] = ...) -> None: ...

class CountUsageResponse(_message.Message):
    __slots__ = ("root", "age_ms", "is_restricted")
    ROOT_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    IS_RESTRICTED_FIELD_NUMBER: _ClassVar[int]
    root: PrefixUsage
    age_ms: int
    is_restricted: bool
    def __init__(self, root: _Optional[_Union[PrefixUsage, _Mapping]] = ..., age_ms: _Optional[int] = ..., is_restricted: bool = ...) -> None: ...

class PrefixUsage(_message.Message):
    __slots__ = ("prefix", "records", "bytes", "index_bytes", "children", "children_omitted")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEX_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_FIELD_NUMBER: _ClassVar[int]
    CHILDREN_OMITTED_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    records: int
    bytes: int
    index_bytes: int
    children: _containers.RepeatedCompositeFieldContainer[PrefixUsage]
    children_omitted: int
    def __init__(self, prefix: _Optional[bytes] = ..., records: _Optional[int] = ..., bytes: _Optional[int] = ..., index_bytes: _Optional[int] = ..., children: _Optional[_Iterable[_Union[PrefixUsage, _Mapping]]] = ..., children_omitted: _Optional[int] = ...) -> None: ...

class ChangeQuotaRequest(_message.Message):
    __slots__ = ("prefix", "bytes_max", "remove")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    bytes_max: int
    remove: bool
    def __init__(self, prefix: _Optional[bytes] = ..., bytes_max: _Optional[int] = ..., remove: bool = ...) -> None: ...

class ChangeQuotaResponse(_message.Message):
    __slots__ = ("epoch",)
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    def __init__(self, epoch: _Optional[int] = ...) -> None: ...

class ListQuotasRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListQuotasResponse(_message.Message):
    __slots__ = ("quotas",)
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    quotas: _containers.RepeatedCompositeFieldContainer[QuotaUsage]
    def __init__(self, quotas: _Optional[_Iterable[_Union[QuotaUsage, _Mapping]]] = ...) -> None: ...

class QuotaUsage(_message.Message):
    __slots__ = ("prefix", "bytes_max", "used_bytes", "age_ms")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    bytes_max: int
    used_bytes: int
    age_ms: int
    def __init__(self, prefix: _Optional[bytes] = ..., bytes_max: _Optional[int] = ..., used_bytes: _Optional[int] = ..., age_ms: _Optional[int] = ...) -> None: ...
