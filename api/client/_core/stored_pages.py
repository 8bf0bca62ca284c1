"""Decodes the results of a page whose matches were sent in their stored format (core/wire/stored_rows.py).

The constructor of a frozen dataclass makes a call for each field, which was the largest cost of a page. So each result
is filled in as a draft that has the same slots, and then gets its class. Importing this module wraps the slot
`Record.indexes`, so that it can hold entries that are not decoded yet.
"""

from collections.abc import Iterable
from struct import error
from typing import Any

from ringhold.core.wire.merge import VALUE_END
from ringhold.core.wire.merge import Match as StoredMatch
from ringhold.core.wire.stored_rows import (
    ESCAPED_ZERO,
    EXPIRING_KIND,
    HEAD,
    HEAD_BYTES,
    PLAIN_KIND,
    TTL_BYTES,
    decode_entries,
)

from ...errors import Reason, error_for
from ...proto.ringhold.v1 import kv_pb2
from ..results import Match, Record
from . import wire
from .value_codecs import INDEXES_SLOT, RecordDraft


class MatchDraft[Content]:
    __slots__ = Match.__slots__


def _decoded_on_demand(slot: Any) -> property:
    """Wraps the slot `Record.indexes` in a property that decodes stored index entries when they are first read."""
    stored_in, store = slot.__get__, slot.__set__

    def indexes(record: Record[Any]) -> Any:
        """The record's values in each index, in the order in which they were set."""
        if type(found := stored_in(record)) is bytes:
            store(record, found := decode_entries(found))
        return found

    return property(indexes, store)


Record.indexes = _decoded_on_demand(INDEXES_SLOT)  # type: ignore[assignment, misc]


def stored_items(query: wire.PageRequest, page: wire.PageResponse, matches: Iterable[StoredMatch]) -> list[Any]:
    """The keys, records or matches of a page, as `wire.items_of` returns them. Raises RingholdError."""
    stale, behind_ms = page.stale, wire.behind_ms_of(page)
    try:
        if not isinstance(query, kv_pb2.ScanRequest):
            with_records = not isinstance(query, kv_pb2.GetByIndexRequest) or query.with_records
            return _matches_of(matches, with_records, stale, behind_ms)
        if query.keys_only:
            return [key for key, _ in matches]
        return [_record_of(key, row, stale, behind_ms) for key, row in matches]
    except (ValueError, error) as problem:
        raise error_for(Reason.INCOMPLETE, f"a match of the page can't be read: {problem}") from problem


def _matches_of(matches: Iterable[StoredMatch], with_records: bool, stale: bool, behind_ms: int | None) -> list[Any]:
    found = []
    for pair, row in matches:
        value, key = pair.split(VALUE_END, 1)
        match: Any = MatchDraft()
        match.key = key
        match.index_value = value.replace(ESCAPED_ZERO, b"\x00")
        match.record = _record_of(key, row, stale, behind_ms) if with_records else None
        match.stale = stale
        match.behind_ms = behind_ms
        match.__class__ = Match
        found.append(match)
    return found


def _record_of(key: bytes, row: bytes, stale: bool, behind_ms: int | None) -> Any:
    record: Any = RecordDraft()
    kind, record.version, record.create_version, size = HEAD.unpack_from(row)
    value_start = HEAD_BYTES + size
    if kind == PLAIN_KIND and value_start <= len(row):
        record.value, record.ttl_s = row[value_start:], None
    elif kind == EXPIRING_KIND and value_start <= len(row) - TTL_BYTES:
        record.value, record.ttl_s = row[value_start:-TTL_BYTES], int.from_bytes(row[-TTL_BYTES:]) / 1000 or None
    else:
        raise ValueError("it is not a row")
    record.key = key
    record.indexes = row[HEAD_BYTES:value_start]  # `Record.indexes` decodes them
    record.stale = stale
    record.behind_ms = behind_ms
    record.__class__ = Record
    return record
