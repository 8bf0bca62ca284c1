from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class TakeTurnRequest(_message.Message):
    __slots__ = ("ticket_id", "number", "read_keys", "written_keys", "wait_ms")
    TICKET_ID_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    READ_KEYS_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_KEYS_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    ticket_id: bytes
    number: int
    read_keys: _containers.RepeatedScalarFieldContainer[bytes]
    written_keys: _containers.RepeatedScalarFieldContainer[bytes]
    wait_ms: int
    def __init__(self, ticket_id: _Optional[bytes] = ..., number: _Optional[int] = ..., read_keys: _Optional[_Iterable[bytes]] = ..., written_keys: _Optional[_Iterable[bytes]] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class TakeTurnResponse(_message.Message):
    __slots__ = ("is_first",)
    IS_FIRST_FIELD_NUMBER: _ClassVar[int]
    is_first: bool
    def __init__(self, is_first: bool = ...) -> None: ...

class EndTurnRequest(_message.Message):
    __slots__ = ("ticket_id",)
    TICKET_ID_FIELD_NUMBER: _ClassVar[int]
    ticket_id: bytes
    def __init__(self, ticket_id: _Optional[bytes] = ...) -> None: ...

class EndTurnResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
