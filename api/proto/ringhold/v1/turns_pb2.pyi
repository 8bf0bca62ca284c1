from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class TakeTurnRequest(_message.Message):
    __slots__ = ("ticket_id", "number", "read_keys", "written_keys", "wait_ms", "first_free_of")
    TICKET_ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    READ_KEYS_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_KEYS_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    FIRST_FREE_OF_FIELD_NUMBER: _ClassVar[int]
    ticket_id: bytes
    number: int
    read_keys: _containers.RepeatedScalarFieldContainer[bytes]
    written_keys: _containers.RepeatedScalarFieldContainer[bytes]
    wait_ms: int
    first_free_of: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, ticket_id: _Optional[bytes] = ..., number: _Optional[int] = ..., read_keys: _Optional[_Iterable[bytes]] = ..., written_keys: _Optional[_Iterable[bytes]] = ..., wait_ms: _Optional[int] = ..., first_free_of: _Optional[_Iterable[bytes]] = ...) -> None: ...

class TakeTurnResponse(_message.Message):
    __slots__ = ("is_first", "first_free")
    IS_FIRST_FIELD_NUMBER: _ClassVar[int]
    FIRST_FREE_FIELD_NUMBER: _ClassVar[int]
    is_first: bool
    first_free: int
    def __init__(self, is_first: bool = ..., first_free: _Optional[int] = ...) -> None: ...

class EndTurnRequest(_message.Message):
    __slots__ = ("ticket_id",)
    TICKET_ID_FIELD_NUMBER: _ClassVar[int]
    ticket_id: bytes
    def __init__(self, ticket_id: _Optional[bytes] = ...) -> None: ...

class EndTurnResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
