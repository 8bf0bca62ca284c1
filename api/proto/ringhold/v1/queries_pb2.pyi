from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class Criteria(_message.Message):
    __slots__ = ("filter", "prefix", "hash_tag", "allow_scan")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    HASH_TAG_FIELD_NUMBER: _ClassVar[int]
    ALLOW_SCAN_FIELD_NUMBER: _ClassVar[int]
    filter: str
    prefix: bytes
    hash_tag: bytes
    allow_scan: bool
    def __init__(self, filter: _Optional[str] = ..., prefix: _Optional[bytes] = ..., hash_tag: _Optional[bytes] = ..., allow_scan: bool = ...) -> None: ...
