"""The JSON that several routes have in common. Records look as in `ringhold get -o json`.

api/openapi.json is made from the models of all routes, and has their docstrings.
"""

from collections.abc import Callable, Iterable
from typing import Annotated, Any, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, field, structs

from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents import json_forms

from ...base.runtime.slices import ITEM_WORK, Slice

INT64_MIN, INT64_MAX = -(2**63), 2**63 - 1

ONE_FIELD = Meta(min_length=1, max_length=1)
Bytes: TypeAlias = str | Annotated[dict[Literal["base64"], str], ONE_FIELD]
WrittenIndexValue: TypeAlias = (
    str | Annotated[dict[Literal["base64", "bool", "number", "date", "datetime", "uuid"], str], ONE_FIELD]
)
Token: TypeAlias = Annotated[str, Meta(pattern="^[A-Za-z0-9_-]*$")]
Written: TypeAlias = str | dict[str, str]
"""`Bytes` or an index value in an answer."""
FoundValue: TypeAlias = Written | list[Written | None]
"""The value of a match or a count. That of a compound index is an array of its fields."""


class RequestModel(Struct, kw_only=True, forbid_unknown_fields=True):
    """The base of request bodies. An unknown field is an error, because it might be a misspelt condition."""


def field_definitions(model: type[Struct]) -> list[tuple[str, object, object]]:
    """The fields of a model as `defstruct` takes them."""
    return [
        (
            each.name,
            each.type,
            field(default_factory=each.default_factory) if callable(each.default_factory) else each.default,
        )
        for each in structs.fields(model)
    ]


class AnswerModel(Struct, kw_only=True, omit_defaults=True):
    """The base of response bodies. Fields that have their default are left out."""


class ReadModel(AnswerModel, kw_only=True):
    stale: bool = False
    behind_ms: int | UnsetType | None = UNSET


class ProblemJson(AnswerModel, kw_only=True):
    """An error (RFC 9457). Applications should check `reason`. `metadata` contains the details."""

    type: str
    title: str
    status: int
    detail: str
    reason: str
    metadata: dict[str, str]


class RecordJson(ReadModel, kw_only=True):
    """A record. With `keys_only` it has only the key. Bytes are a string if they are UTF-8, else `{"base64": …}`.

    Only a watch sends `expires_at`, because its `ttl_s` counts from the change.
    """

    key: Written
    value: Written | UnsetType = UNSET
    version: int | UnsetType = UNSET
    create_version: int | UnsetType = UNSET
    indexes: dict[str, list[Written]] | UnsetType = UNSET
    ttl_s: float | UnsetType = UNSET
    expires_at: str | UnsetType = UNSET


def record_json(record: kv_pb2.Record) -> RecordJson:
    return keyed_record_json(record.key, record)


def keyed_record_json(key: bytes, record: kv_pb2.Record | kv_pb2.GetResponse) -> RecordJson:
    indexes: dict[str, list[bytes]] = {}
    for entry in record.indexes:
        indexes.setdefault(entry.name, []).append(entry.value)
    versions = record.version, record.create_version
    age = age_fields(record.header) if isinstance(record, kv_pb2.GetResponse) else {}
    return RecordJson(**json_forms.record_json(key, record.value, indexes, record.ttl_ms / 1000, versions), **age)


def age_fields(read: kv_pb2.Header | kv_pb2.ScanResponse | kv_pb2.GetByIndexResponse) -> dict[str, Any]:
    """The fields of a `ReadModel`, which mark a stale read. `behind_ms` is null if it is unknown."""
    return {"stale": True, "behind_ms": read.behind_ms if read.HasField("behind_ms") else None} if read.stale else {}


async def in_slices[Item, Converted](convert: Callable[[Item], Converted], items: Iterable[Item]) -> list[Converted]:
    """Convert the items of a page or a batch, and let other requests run in between (P8)."""
    converted = []
    slice_ = Slice()
    for item in items:
        converted.append(convert(item))
        if slice_.spend(2 * ITEM_WORK):
            await slice_.pause()
    return converted
