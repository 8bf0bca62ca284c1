from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Right(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RIGHT_UNSPECIFIED: _ClassVar[Right]
    RIGHT_READ: _ClassVar[Right]
    RIGHT_WRITE: _ClassVar[Right]
    RIGHT_QUERY: _ClassVar[Right]
    RIGHT_CLUSTER_VIEW: _ClassVar[Right]
    RIGHT_CLUSTER_CHANGE: _ClassVar[Right]
    RIGHT_METRICS: _ClassVar[Right]
    RIGHT_ADMIN: _ClassVar[Right]
    RIGHT_WATCH: _ClassVar[Right]
    RIGHT_INDEX: _ClassVar[Right]
    RIGHT_BACKUP: _ClassVar[Right]
    RIGHT_QUOTA: _ClassVar[Right]
RIGHT_UNSPECIFIED: Right
RIGHT_READ: Right
RIGHT_WRITE: Right
RIGHT_QUERY: Right
RIGHT_CLUSTER_VIEW: Right
RIGHT_CLUSTER_CHANGE: Right
RIGHT_METRICS: Right
RIGHT_ADMIN: Right
RIGHT_WATCH: Right
RIGHT_INDEX: Right
RIGHT_BACKUP: Right
RIGHT_QUOTA: Right

class Grant(_message.Message):
    __slots__ = ("right", "prefix")
    RIGHT_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    right: Right
    prefix: bytes
    def __init__(self, right: _Optional[_Union[Right, str]] = ..., prefix: _Optional[bytes] = ...) -> None: ...

class Role(_message.Message):
    __slots__ = ("name", "grants", "requests_per_s_max", "written_bytes_per_s_max")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_PER_S_MAX_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_BYTES_PER_S_MAX_FIELD_NUMBER: _ClassVar[int]
    name: str
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    requests_per_s_max: int
    written_bytes_per_s_max: int
    def __init__(self, name: _Optional[str] = ..., grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., requests_per_s_max: _Optional[int] = ..., written_bytes_per_s_max: _Optional[int] = ...) -> None: ...

class User(_message.Message):
    __slots__ = ("name", "roles")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    name: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ...) -> None: ...

class Token(_message.Message):
    __slots__ = ("id", "user", "expires_at_ms", "description", "sha256")
    ID_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    id: str
    user: str
    expires_at_ms: int
    description: str
    sha256: bytes
    def __init__(self, id: _Optional[str] = ..., user: _Optional[str] = ..., expires_at_ms: _Optional[int] = ..., description: _Optional[str] = ..., sha256: _Optional[bytes] = ...) -> None: ...

class AccessOperation(_message.Message):
    __slots__ = ("put_user", "delete_user", "put_role", "delete_role", "put_token", "revoke_token", "delete_all_users", "put_limited_role", "end_session")
    PUT_USER_FIELD_NUMBER: _ClassVar[int]
    DELETE_USER_FIELD_NUMBER: _ClassVar[int]
    PUT_ROLE_FIELD_NUMBER: _ClassVar[int]
    DELETE_ROLE_FIELD_NUMBER: _ClassVar[int]
    PUT_TOKEN_FIELD_NUMBER: _ClassVar[int]
    REVOKE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DELETE_ALL_USERS_FIELD_NUMBER: _ClassVar[int]
    PUT_LIMITED_ROLE_FIELD_NUMBER: _ClassVar[int]
    END_SESSION_FIELD_NUMBER: _ClassVar[int]
    put_user: User
    delete_user: str
    put_role: Role
    delete_role: str
    put_token: Token
    revoke_token: str
    delete_all_users: bool
    put_limited_role: Role
    end_session: Session
    def __init__(self, put_user: _Optional[_Union[User, _Mapping]] = ..., delete_user: _Optional[str] = ..., put_role: _Optional[_Union[Role, _Mapping]] = ..., delete_role: _Optional[str] = ..., put_token: _Optional[_Union[Token, _Mapping]] = ..., revoke_token: _Optional[str] = ..., delete_all_users: bool = ..., put_limited_role: _Optional[_Union[Role, _Mapping]] = ..., end_session: _Optional[_Union[Session, _Mapping]] = ...) -> None: ...

class Session(_message.Message):
    __slots__ = ("token_id", "id")
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    token_id: str
    id: bytes
    def __init__(self, token_id: _Optional[str] = ..., id: _Optional[bytes] = ...) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("user", "grants", "requests_per_s_max", "written_bytes_per_s_max")
    USER_FIELD_NUMBER: _ClassVar[int]
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_PER_S_MAX_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_BYTES_PER_S_MAX_FIELD_NUMBER: _ClassVar[int]
    user: str
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    requests_per_s_max: int
    written_bytes_per_s_max: int
    def __init__(self, user: _Optional[str] = ..., grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., requests_per_s_max: _Optional[int] = ..., written_bytes_per_s_max: _Optional[int] = ...) -> None: ...

class ListAccessRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListAccessResponse(_message.Message):
    __slots__ = ("users", "roles", "tokens")
    USERS_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    users: _containers.RepeatedCompositeFieldContainer[User]
    roles: _containers.RepeatedCompositeFieldContainer[Role]
    tokens: _containers.RepeatedCompositeFieldContainer[Token]
    def __init__(self, users: _Optional[_Iterable[_Union[User, _Mapping]]] = ..., roles: _Optional[_Iterable[_Union[Role, _Mapping]]] = ..., tokens: _Optional[_Iterable[_Union[Token, _Mapping]]] = ...) -> None: ...

class ChangeAccessRequest(_message.Message):
    __slots__ = ("operations", "force")
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    operations: _containers.RepeatedCompositeFieldContainer[AccessOperation]
    force: bool
    def __init__(self, operations: _Optional[_Iterable[_Union[AccessOperation, _Mapping]]] = ..., force: bool = ...) -> None: ...

class ChangeAccessResponse(_message.Message):
    __slots__ = ("epoch", "unconfirmed_nodes")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    UNCONFIRMED_NODES_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    unconfirmed_nodes: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, epoch: _Optional[int] = ..., unconfirmed_nodes: _Optional[_Iterable[str]] = ...) -> None: ...
