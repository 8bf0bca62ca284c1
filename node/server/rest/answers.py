"""Translates the responses of ringhold.v1.KV to JSON and to headers. Records look as in `ringhold get -o json`."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Literal, TypeAlias, TypeVar
from urllib.parse import quote

from ....api import json_forms
from ....api.json_forms import index_value_json, json_bytes, typed_text
from ....api.proto.ringhold.v1 import kv_pb2
from ....api.status import from_operation_error
from ...runtime.event_loop import next_slice
from . import models
from .etags import tag_of
from .parameters import ANCHOR, BEHIND, CREATE_VERSION, INDEX, TTL, TYPED_INDEX
from .problems import problem_json

Item = TypeVar("Item")
Converted = TypeVar("Converted")
MutationResponse: TypeAlias = (
    kv_pb2.SetResponse | kv_pb2.DeleteResponse | kv_pb2.IncrementResponse | kv_pb2.TouchResponse
)
PageResponse: TypeAlias = kv_pb2.ScanResponse | kv_pb2.GetByIndexResponse

ITEMS_PER_SLICE = 64

OUTCOMES: Mapping[int, Literal["applied", "aborted", "unknown"]] = {
    kv_pb2.REQUEST_OUTCOME_APPLIED: "applied",
    kv_pb2.REQUEST_OUTCOME_ABORTED: "aborted",
    kv_pb2.REQUEST_OUTCOME_UNKNOWN: "unknown",
}
KINDS: Mapping[int, Literal["set", "delete", "expire"]] = {
    kv_pb2.CHANGE_KIND_SET: "set",
    kv_pb2.CHANGE_KIND_DELETE: "delete",
    kv_pb2.CHANGE_KIND_EXPIRE: "expire",
}


async def in_slices(convert: Callable[[Item], Converted], items: Iterable[Item]) -> list[Converted]:
    """Convert the items of a page or a batch, and let other requests run in between (P8)."""
    converted = []
    for number, item in enumerate(items, 1):
        converted.append(convert(item))
        if number % ITEMS_PER_SLICE == 0:
            await next_slice()
    return converted


def record_json(record: kv_pb2.Record) -> models.RecordJson:
    return keyed_record_json(record.key, record)


def keyed_record_json(key: bytes, record: kv_pb2.Record | kv_pb2.GetResponse) -> models.RecordJson:
    indexes: dict[str, list[bytes]] = {}
    for entry in record.indexes:
        indexes.setdefault(entry.name, []).append(entry.value)
    versions = record.version, record.create_version
    answer = models.RecordJson(**json_forms.record_json(key, record.value, indexes, record.ttl_ms / 1000, versions))
    if isinstance(record, kv_pb2.GetResponse):
        describe_age(answer, record.header)
    return answer


def key_json(record: kv_pb2.Record) -> models.RecordJson:
    return models.RecordJson(key=json_bytes(record.key))


def describe_age(answer: models.ReadModel, source: kv_pb2.Header | PageResponse) -> None:
    """Add the fields of a stale read. `behind_ms` is null if it is unknown."""
    if source.stale:
        answer.stale, answer.behind_ms = True, source.behind_ms if source.HasField("behind_ms") else None


def record_headers(record: kv_pb2.GetResponse, index_bytes_max: float) -> list[tuple[str, str]]:
    """All of a record but its value. A PUT with these headers stores the same TTL and index entries, or is refused."""
    header = record.header
    headers = [("ETag", tag_of(record.version)), (CREATE_VERSION, str(record.create_version))]
    if not header.stale:
        headers.append((ANCHOR, str(max(1, header.log_time_ms))))
    else:
        headers.append((BEHIND, f"{header.behind_ms}ms" if header.HasField("behind_ms") else "unknown"))
    if record.ttl_ms:
        headers.append((TTL, f"{record.ttl_ms}ms"))
    entries = []
    for entry in record.indexes:
        name, typed = quote(entry.name), typed_text(entry.value)
        entries.append((TYPED_INDEX, f"{name}={':'.join(typed)}") if typed else (INDEX, f"{name}={quote(entry.value)}"))
    if sum(len(f"{name}: {value}\r\n") for name, value in entries) > index_bytes_max:
        # Not a valid entry, so that a program that copies the record by its headers can't drop the entries unnoticed.
        return [*headers, (INDEX, "omitted")]
    return headers + entries


def mutation_json(key: bytes, response: MutationResponse) -> models.ResultJson:
    answer = models.ResultJson(key=json_bytes(key), version=response.version)
    if isinstance(response, kv_pb2.DeleteResponse):
        answer.existed = response.existed
    elif isinstance(response, kv_pb2.IncrementResponse):
        answer.number = response.number
    return answer


def result_json(executed: tuple[kv_pb2.Operation, kv_pb2.OperationResult]) -> models.ResultJson:
    """The result of an operation of a batch or a transaction."""
    operation, result = executed
    key = getattr(operation, operation.WhichOneof("kind") or "").key
    response: Any = getattr(result, result.WhichOneof("kind") or "")
    if isinstance(response, kv_pb2.OperationError):
        return models.ResultJson(key=json_bytes(key), error=problem_json(from_operation_error(response)))
    if isinstance(response, kv_pb2.GetResponse):
        answer = models.ResultJson(key=json_bytes(key), record=keyed_record_json(key, response))
    else:
        answer = mutation_json(key, response)
    if response.header.log_time_ms:
        answer.anchor = response.header.log_time_ms
    return answer


def resolution_json(key: bytes, response: kv_pb2.ResolveResponse) -> models.ResolutionJson:
    changes = [
        models.ResultJson(error=problem_json(from_operation_error(result.error)))
        if result.HasField("error")
        else models.ResultJson(version=result.version, existed=result.existed, number=result.number)
        for result in response.results
    ]
    outcome = OUTCOMES[response.outcome]
    answer = models.ResolutionJson(key=json_bytes(key), outcome=outcome, fate=outcome, changes=changes)
    if response.HasField("succeeded"):
        answer.succeeded = response.succeeded
    return answer


def match_json(match: kv_pb2.Match) -> models.MatchJson:
    answer = models.MatchJson(key=json_bytes(match.key), index_value=index_value_json(match.index_value))
    if match.HasField("record"):
        answer.record = record_json(match.record)
    return answer


def change_json(change: kv_pb2.Change) -> models.ChangeJson:
    answer = models.ChangeJson(
        kind=KINDS[change.kind], key=json_bytes(change.key), partition=change.partition, version=change.version
    )
    if change.HasField("record"):
        answer.record = record_json(change.record)
    if change.HasField("previous"):
        answer.previous = record_json(change.previous)
    return answer
