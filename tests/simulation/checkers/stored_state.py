"""Checks the stored state when no operation is in progress: within each engine, and between the replicas of a group."""

import json
from collections import Counter
from collections.abc import Iterable, Mapping

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_fields import own_path
from ringhold.core.language.indexes.index_values import split_fields
from ringhold.core.language.values.paths import path_text
from ringhold.node.state.statemachine.catalog import READY, load_copy
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.dedupe import SHARES_MINUTE, decode_share
from ringhold.node.state.statemachine.encoding import (
    DERIVED,
    ROW_HEAD_BYTES,
    IndexEntry,
    StoredRecord,
    decode_indexes,
    decode_row,
    encode_content,
)
from ringhold.node.state.statemachine.operations import split_owner
from ringhold.node.state.statemachine.records import record_bytes
from ringhold.node.state.statemachine.scalar_fields import ScalarSearch
from ringhold.node.state.storage.checksums import HEADER_BYTES, verify_checksum
from ringhold.node.state.storage.engine import Engine
from ringhold.node.state.storage.keyspace import (
    GROUP_KINDS,
    Kind,
    dedupe_key,
    expiry_key,
    index_key,
    kind_range,
    split_row_key,
)
from ringhold.node.state.storage.replica_records import GONE, load_replica_record

SCAN_MAX = 1_000_000

REPLICATED_KINDS = (
    Kind.STATE,
    Kind.ROW,
    Kind.INDEX,
    Kind.DEDUPE,
    Kind.EXPIRY,
    Kind.HISTORY,
    Kind.CATALOG,
    Kind.PRESERVED,
    Kind.PREPARED,
    Kind.DECISION,
    Kind.CLAIM,
    Kind.POSTPONED,
)
"""Rows that replicas with the same applied index hold byte for byte. Votes and logs differ."""


def rows_of_kind(engine: Engine, kind: Kind, group: int) -> list[tuple[bytes, bytes]]:
    return engine.scan(*kind_range(kind, group), limit=SCAN_MAX)


def replicas_of(engines: Mapping[str, Engine], groups: Iterable[int]) -> dict[int, dict[str, Engine]]:
    """The engines that hold a replica, by group and machine. A tombstone is not a replica."""
    replicas = {
        group: {name: engine for name, engine in engines.items() if has_replica(engine, group)} for group in groups
    }
    return {group: engines for group, engines in replicas.items() if engines}


def has_replica(engine: Engine, group: int) -> bool:
    """Whether the engine holds any data of the group other than a tombstone."""
    record = load_replica_record(engine, group)
    if record is not None:
        return record.status != GONE
    return any(engine.scan(*kind_range(kind, group), limit=1) for kind in GROUP_KINDS)


def applied_indexes(replicas: Mapping[str, Engine], group: int) -> dict[str, int]:
    """The applied index of each replica."""
    return {name: load_state(engine, group).applied_index for name, engine in replicas.items()}


def compare_replicas(replicas: Mapping[str, Engine], group: int) -> list[str]:
    """The differences between the replicas of a group, which must all have the same applied index."""
    (first, model), *others = replicas.items()
    contents = {name: replicated_rows(engine, group) for name, engine in others}
    expected = replicated_rows(model, group)
    return [
        f"group {group}: {name} and {first} differ under {key!r}: {content.get(key)!r}, {expected.get(key)!r}"
        for name, content in contents.items()
        for key in sorted(content.keys() | expected.keys())
        if content.get(key) != expected.get(key)
    ]


def replicated_rows(engine: Engine, group: int) -> dict[bytes, bytes]:
    return dict(row for kind in REPLICATED_KINDS for row in rows_of_kind(engine, kind, group))


def stored_records(engine: Engine, group: int) -> dict[bytes, StoredRecord]:
    """The records of a group, by key."""
    return {
        split_row_key(key)[1]: decode_row(verify_checksum(row)) for key, row in rows_of_kind(engine, Kind.ROW, group)
    }


def derived_entries(engine: Engine, group: int) -> dict[bytes, list[IndexEntry]]:
    """The entries of declared indexes in the rows of a group, by key."""
    return {
        split_row_key(key)[1]: decode_indexes(verify_checksum(row)[ROW_HEAD_BYTES:], DERIVED)
        for key, row in rows_of_kind(engine, Kind.ROW, group)
    }


def check_array_fields(engine: Engine, group: int) -> list[str]:
    """The records with several values in a field for which a leader would use both bounds of a range."""
    state = load_state(engine, group)
    if state.survey != GroupState.SURVEY_DONE:
        return []
    outline = load_copy(engine, group).outline
    problems = []
    for key, entries in derived_entries(engine, group).items():
        for name, position in outline.declared.items():
            is_compound = len(outline.definitions[position].fields) > 1
            rows = [split_fields(value) if is_compound else [value] for each, value in entries if each == name]
            problems += [
                f"group {group}: {key!r} has several values in field {place} of {name!r}, which is not noted"
                for place, column in enumerate(zip(*rows, strict=True))
                if len(set(column)) > 1 and 4 * outline.ids[position] + place not in state.array_fields
            ]
    return problems


def check_gaps(engine: Engine, group: int) -> list[str]:
    """The records that a query for `$ne: null` would miss, because their index counts as gapless."""
    gapless = load_state(engine, group).gapless_indexes
    if not gapless:
        return []
    outline = load_copy(engine, group).outline
    entries = derived_entries(engine, group)
    records = stored_records(engine, group)
    problems = []
    for index in outline.definitions_in((READY,)):
        # An index of words lacks all records without words, so it serves neither `$ne: null` nor a sort.
        if index.has_words or outline.ready_ids[index.stored_name] not in gapless:
            continue
        not_null = parse_filter(json.dumps({path_text(own_path(index.fields[0])): {"$ne": None}}))
        for key, record in records.items():
            is_lacking = key.startswith(index.prefix) and index.stored_name not in dict(entries[key])
            if is_lacking and all(each is None or each.matches(record.value) for each in (not_null, index.filter)):
                problems.append(f"group {group}: {key!r} is a gap in {index.name!r}, which is not noted")
    return problems


def check_scalar_fields(engine: Engine, group: int) -> list[str]:
    """The records whose entries an aggregate would trust, although they have an array or NaN in the field."""
    scalar = set(load_state(engine, group).scalar_fields)
    if not scalar:
        return []
    records = stored_records(engine, group)
    problems = []
    for index_id, index in load_copy(engine, group).outline.ready_definitions.items():
        values = [record.value for key, record in records.items() if key.startswith(index.prefix)]
        if scalar & ScalarSearch([(index_id, index)]).ended_by(values):
            problems.append(f"group {group}: a field of {index.name!r} is not scalar, which is not noted")
    return problems


def check_group(engine: Engine, group: int) -> list[str]:
    """The contradictions within one replica."""
    derived = derived_entries(engine, group)
    rows = [
        (key, row._replace(indexes=[*row.indexes, *derived[key]])) for key, row in stored_records(engine, group).items()
    ]
    state = load_state(engine, group)
    expected = {index_key(group, name, value, key) for key, row in rows for name, value in row.indexes}
    expiries = {expiry_key(group, row.expiry_ms, key) for key, row in rows if row.expiry_ms}
    expected |= expiries
    entries = {key for kind in (Kind.INDEX, Kind.EXPIRY) for key, _ in rows_of_kind(engine, kind, group)}
    counted = {
        "keys": len(rows),
        "expiring_keys": len(expiries),
        "bytes": sum(record_bytes(key, encode_content(row.value, row.indexes)) for key, row in rows),
        "history_changes": len(rows_of_kind(engine, Kind.HISTORY, group)) - state.history_dropped_changes,
        "prepared_parts": len(rows_of_kind(engine, Kind.PREPARED, group)),
        "decisions": len(rows_of_kind(engine, Kind.DECISION, group)),
        "claims": len(rows_of_kind(engine, Kind.CLAIM, group)),
    }
    return [
        *check_outcomes(engine, group),
        *check_array_fields(engine, group),
        *check_gaps(engine, group),
        *check_scalar_fields(engine, group),
        *(f"group {group}: the index entry {entry!r} has no record" for entry in sorted(entries - expected)),
        *(f"group {group}: the index entry {entry!r} is missing" for entry in sorted(expected - entries)),
        *check_counters(group, state, counted),
        *check_versions(group, state, rows),
    ]


def check_outcomes(engine: Engine, group: int) -> list[str]:
    """The differences between the stored outcomes, their counters, and the shares of their users."""
    share_prefix = dedupe_key(group, SHARES_MINUTE, b"")
    sizes: dict[bytes | None, list[int]] = {}
    shares = {}
    for key, stored in rows_of_kind(engine, Kind.DEDUPE, group):
        if key.startswith(share_prefix):
            shares[key.removeprefix(share_prefix)] = decode_share(verify_checksum(stored))
        else:
            sizes.setdefault(split_owner(stored[HEADER_BYTES:])[0], []).append(len(key) + len(stored))
    counted = {
        "dedupe_records": sum(map(len, sizes.values())),
        "dedupe_bytes": sum(sum(some) for owner, some in sizes.items() if owner is not None),
    }
    wrong = check_counters(group, load_state(engine, group), counted)
    if shares != (held := {user: (len(some), sum(some)) for user, some in sizes.items() if user}):
        wrong.append(f"group {group}: the shares are {shares}, but the users hold {held}")
    return wrong


def check_counters(group: int, state: GroupState, counted: dict[str, int]) -> list[str]:
    return [
        f"group {group}: {name} is {getattr(state, name)}, but there are {number}"
        for name, number in counted.items()
        if getattr(state, name) != number
    ]


def check_versions(group: int, state: GroupState, rows: list[tuple[bytes, StoredRecord]]) -> list[str]:
    versions = Counter(row.version for _, row in rows)
    counts = versions.items()
    wrong = [f"group {group}: {times} records have version {version}" for version, times in counts if times > 1]
    if rows and max(versions) > state.revision:
        wrong.append(f"group {group}: a record has version {max(versions)}, but the revision is {state.revision}")
    return wrong
