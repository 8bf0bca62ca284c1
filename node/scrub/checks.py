"""What a scrub verifies: checksums, records against their index entries, and the counters of a group.

Each check reads slices of a few milliseconds (P8), each in its own view of the engine, and reports each. Concurrent
writes do not disturb it, because a record and its index entries change in one batch, unless the record is marked as
postponed. See docs/operate/troubleshoot.md.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple, TypeAlias, TypeVar

from google.protobuf.message import DecodeError

from ...api._internal.indexes.index_definitions import IndexDefinition
from ...api._internal.indexes.index_derivation import NotIndexable, deriver_of
from ...api._internal.keys import prefix_end
from ...api._internal.slicing import NEEDS_PAUSE, Sliced, per_slice
from ...api.limits import KIB
from ...api.proto.ringhold.storage.v1.records_pb2 import (
    Claim,
    GroupState,
    HardState,
    LogEntry,
    LogSummary,
    ReplicaRecord,
)
from ..runtime.slices import Slice
from ..statemachine.catalog import DROPPING, Outline, decode_catalog, load_copy
from ..statemachine.cost import ROW_WORK, SLICE_WORK_MAX, decoding_work
from ..statemachine.dedupe import SHARES_MINUTE, decode_share, decode_stored_outcome
from ..statemachine.encoding import (
    DERIVED,
    ROW_HEAD_BYTES,
    IndexEntry,
    decode_indexes,
    decode_row,
    has_derived,
    split_expiry,
)
from ..statemachine.history import decode_change
from ..statemachine.index_rows import decode_postponed, is_postponed
from ..statemachine.instants import decode_preserved
from ..statemachine.parts import decode_decision, decode_part
from ..statemachine.records import record_bytes
from ..statemachine.stored_names import public_name
from ..storage import keyspace
from ..storage.checksums import HEADER_BYTES, Damaged, decode_message, verify_checksum
from ..storage.engine import Engine, EngineView, Row, ViewClosed
from ..storage.keyspace import Bounds, Kind
from .progress import unread

CHECKED_ROW_WORK = KIB
"""Of a small row. The entries of a row, and the record of an entry, are counted when they are met."""

BYTES_PER_SCAN_MAX = 256 * KIB

ENTRIES_PER_LOOKUP = 256

DECODED_BYTES_MAX = 64 * KIB
"""In one slice. A change in the history may consist of index entries, of which so many bytes take about 6 ms."""

COUNT_S_MAX = 5.0
"""How long a scrub keeps one view to count the records of a group. The engine must keep all data that is replaced in
the meantime. If it takes longer, the records are verified but not counted."""

KEY_BYTES_SHOWN_MAX = 64

Content = TypeVar("Content")
OpenView: TypeAlias = Callable[[], EngineView]
Now: TypeAlias = Callable[[], float]
Decode: TypeAlias = Callable[[bytes], Content]
"""Reads the payload of a stored value. Raises DecodeError or ValueError."""


class DamagedPart(Enum):
    """The part of the data that is damaged. It determines how the damage is repaired."""

    ROWS = auto()
    LOG = auto()
    VOTE = auto()
    REPLICA = auto()
    NODE = auto()
    CLAIM = auto()
    DUPLICATE = auto()


class ScrubFinding(NamedTuple):
    """A stored value that is damaged, or does not agree with others."""

    part: DamagedPart
    description: str
    stored_key: bytes


class ScrubStep(NamedTuple):
    """The result of one slice. A check that ends early has verified the first `records` of its rows.

    `rest` is what is left of the slice's range, and lets a later check continue. It is None if that has not changed.
    """

    records: int
    bytes: int
    findings: Sequence[ScrubFinding] = ()
    rest: Bounds | None = None


@dataclass(slots=True)
class Checking:
    """What a check reads with, and where it leaves the result of a slice."""

    open_view: OpenView
    now: Now
    _step: ScrubStep | None = None

    def report(self, step: ScrubStep) -> int:
        """Yield the result. It ends the slice, so that damage is repaired before the rows change."""
        assert self._step is None, "the findings of the last slice would be lost"
        self._step = step
        return NEEDS_PAUSE

    def next_step(self, check: Sliced[None]) -> ScrubStep | None:
        """Run a slice of a check. The step is empty after a pause within a record, and None at the end."""
        try:
            Slice(now=self.now, work_max=SLICE_WORK_MAX).advance(check)
        except StopIteration:
            return None
        step, self._step = self._step, None
        return step or ScrubStep(0, 0)


CheckRows: TypeAlias = Callable[[EngineView, Sequence[Row]], ScrubStep]


@dataclass(slots=True)
class RecordCount:
    """The number and size of a group's records.

    `is_one_view` is True if all records were read in the same view as `state`. Only then can they be compared.
    """

    state: GroupState | None = None
    keys: int = 0
    bytes: int = 0
    is_one_view: bool = True


class CountedKind(NamedTuple):
    """Rows that `GroupState` counts. `decode` takes the last part of a key and the value, or raises Damaged."""

    name: str
    decode: Callable[[bytes, bytes], object]
    count_field: str
    size_field: str = ""


COUNTED_KINDS = {
    Kind.PREPARED: CountedKind("prepared part", decode_part, "prepared_parts", "prepared_bytes"),
    Kind.DECISION: CountedKind("decision", decode_decision, "decisions"),
    Kind.CLAIM: CountedKind("claim", lambda _, stored: decode_message(Claim, stored), "claims"),
    Kind.POSTPONED: CountedKind("postponed record", lambda _, stored: decode_postponed(stored), "postponed_records"),
}


def check_group(checking: Checking, group: int, counted: RecordCount, rest: Bounds | None = None) -> Sliced[None]:
    """Verify the rows of a healthy replica. The ranges must ascend, so that `rest` says which are done."""
    yield from check_records(checking, group, counted, rest)
    yield from check_range(
        checking, keyspace.kind_range(Kind.INDEX, group), partial(check_index_rows, checking.now), rest
    )
    yield from check_range(
        checking, keyspace.kind_range(Kind.EXPIRY, group), partial(check_expiry_rows, checking.now), rest
    )
    table, shares = keyspace.kind_range(Kind.DEDUPE, group), keyspace.dedupe_key(group, SHARES_MINUTE, b"")
    check_outcomes = content_check(decode_stored_outcome, DamagedPart.ROWS, lambda _: "the outcome of a request")
    yield from check_range(checking, Bounds(table.start, shares), check_outcomes, rest)
    check_shares = content_check(decode_share, DamagedPart.ROWS, lambda _: "a user's share of the outcomes")
    yield from check_range(checking, Bounds(shares, table.end), check_shares, rest)
    check_changes = content_check(decode_change, DamagedPart.ROWS, lambda _: "a change in the history")
    yield from check_range(checking, keyspace.kind_range(Kind.HISTORY, group), check_changes, rest)
    check_catalog = content_check(decode_catalog, DamagedPart.ROWS, lambda _: "the catalog of indexes")
    if findings := catalog_findings(checking.open_view, group):
        yield checking.report(ScrubStep(0, 0, findings))
    yield from check_range(checking, keyspace.kind_range(Kind.CATALOG, group), check_catalog, rest)
    check_preserved = content_check(decode_preserved, DamagedPart.ROWS, lambda _: "a row of a backup snapshot")
    yield from check_range(checking, keyspace.kind_range(Kind.PRESERVED, group), check_preserved, rest)
    for kind in COUNTED_KINDS:
        yield from check_counted_rows(checking, group, kind, counted, rest)


def check_log_and_vote(checking: Checking, group: int, rest: Bounds | None) -> Sliced[None]:
    """Verify the log, the vote and the record that every replica has."""
    vote, replica = keyspace.vote_key(group), keyspace.replica_key(group)
    with closing(checking.open_view()) as view:
        size = sum(len(view.get(key) or b"") for key in (vote, replica))
        findings = [
            *check_single(view, vote, HardState.FromString, DamagedPart.VOTE, "the vote"),
            *check_single(view, replica, ReplicaRecord.FromString, DamagedPart.REPLICA, "the record of the replica"),
        ]
    yield checking.report(ScrubStep(2, size, findings))
    summary = keyspace.log_summary_key(group)
    check_summary = content_check(LogSummary.FromString, DamagedPart.LOG, lambda _: "the summary of the log")
    with closing(checking.open_view()) as view:
        if (stored := view.get(summary)) is not None:
            yield checking.report(check_summary(view, [(summary, stored)]))
    check_entries = content_check(
        LogEntry.FromString,
        DamagedPart.LOG,
        lambda stored_key: f"entry {keyspace.split_log_key(stored_key)[1]} of the log",
    )
    yield from check_range(checking, keyspace.kind_range(Kind.LOG, group), check_entries, rest)


def check_node_records(checking: Checking) -> Sliced[None]:
    """Verify the checksums of the node's own records."""
    start = keyspace.node_key("")
    yield from check_range(checking, Bounds(start, prefix_end(start)), check_node_rows)


def check_range(checking: Checking, bounds: Bounds, check: CheckRows, rest: Bounds | None = None) -> Sliced[None]:
    """Verify all rows that a range contains now. Each slice has its own view.

    The end is fixed at the start, because a log may grow as fast as a slow scrub reads it.
    """
    bounds = unread(bounds, rest)
    start, end = bounds.start, current_end(checking.open_view, bounds)
    limit = per_slice(CHECKED_ROW_WORK)
    while True:
        with closing(checking.open_view()) as view:
            rows = view.scan(start, end, limit=limit, bytes_max=DECODED_BYTES_MAX)
            if not rows:
                return
            step = check(view, rows)
        start, limit = rows[step.records - 1][0] + b"\x00", next_limit(limit, step.bytes)
        yield checking.report(step._replace(rest=Bounds(start, end)))


def current_end(open_view: OpenView, bounds: Bounds) -> bytes:
    """The end of the rows that a range contains now."""
    with closing(open_view()) as view:
        last = view.scan(*bounds, limit=1, reverse=True)
    return last[0][0] + b"\x00" if last else bounds.start


def check_records(checking: Checking, group: int, counted: RecordCount, rest: Bounds | None) -> Sliced[None]:
    """Verify the state and the records of a group, in one view for up to COUNT_S_MAX, so that they can be counted."""
    bounds = unread(keyspace.kind_range(Kind.ROW, group), rest)
    counted.is_one_view = rest is None
    start, limit, began = bounds.start, per_slice(CHECKED_ROW_WORK), checking.now()
    end = current_end(checking.open_view, bounds)
    view = checking.open_view()
    try:
        state_key = keyspace.state_key(group)
        findings = check_single(view, state_key, GroupState.FromString, DamagedPart.ROWS, "the state")
        if not findings:
            counted.state = decode_message(GroupState, view.get(state_key) or b"")
        yield checking.report(ScrubStep(1, len(view.get(state_key) or b""), findings))
        while True:
            if checking.now() - began > COUNT_S_MAX or not counted.is_one_view:
                view.close()
                view, counted.is_one_view = checking.open_view(), False
            try:
                rows = view.scan(start, end, limit=limit, bytes_max=2 * BYTES_PER_SCAN_MAX)
                step = yield from check_record_rows(view, checking.now, group, rows, counted)
            except ViewClosed:
                counted.is_one_view = False
                continue
            if not rows:
                break
            start, limit = rows[step.records - 1][0] + b"\x00", next_limit(limit, step.bytes)
            yield checking.report(step._replace(rest=Bounds(start, end)))
    finally:
        view.close()
    yield checking.report(ScrubStep(0, 0, count_findings(group, counted)))


def check_counted_rows(
    checking: Checking, group: int, kind: Kind, counted: RecordCount, rest: Bounds | None
) -> Sliced[None]:
    """Verify the rows of transactions or unique indexes, and their counters if one view lasts for all of them."""
    (start, end), of_kind = keyspace.kind_range(kind, group), COUNTED_KINDS[kind]
    check, began, count, size = partial(check_rows_of_kind, of_kind), checking.now(), 0, 0
    if rest is not None and rest.start >= start:  # some were read in an earlier view
        yield from check_range(checking, Bounds(start, end), check, rest)
        return
    with closing(checking.open_view()) as view, suppress(ViewClosed):
        state = readable_state(view, group)
        while checking.now() - began <= COUNT_S_MAX:
            if not (rows := view.scan(start, end, limit=per_slice(CHECKED_ROW_WORK), bytes_max=BYTES_PER_SCAN_MAX)):
                if state is not None and (problem := counter_problem(of_kind, state, count, size)):
                    yield checking.report(
                        ScrubStep(0, 0, [ScrubFinding(DamagedPart.ROWS, problem, keyspace.state_key(group))])
                    )
                return
            start, count, size = rows[-1][0] + b"\x00", count + len(rows), size + sum(len(each) for _, each in rows)
            yield checking.report(check(view, rows)._replace(rest=Bounds(start, end)))
    counted.is_one_view = False
    yield from check_range(checking, Bounds(start, end), check)


def check_rows_of_kind(kind: CountedKind, _: EngineView, rows: Sequence[Row]) -> ScrubStep:
    """The findings name no row, because the key of a claim is the value of a record."""
    findings = []
    for stored_key, stored in rows:
        try:
            kind.decode(stored_key[keyspace.PREFIX_BYTES :], stored)
        except Damaged as error:
            findings.append(ScrubFinding(DamagedPart.ROWS, f"a {kind.name}: {error}", stored_key))
    return ScrubStep(len(rows), size_of(rows), findings)


def counter_problem(kind: CountedKind, state: GroupState, count: int, size: int) -> str:
    """How the state contradicts the number and size of the rows. Empty if it does not."""
    if (expected := getattr(state, kind.count_field)) != count:
        return f"the group should have {expected} {kind.name}s but has {count}"
    if kind.size_field and (expected := getattr(state, kind.size_field)) != size:
        return f"the {kind.name}s should have {expected} bytes but have {size}"
    return ""


def catalog_findings(open_view: OpenView, group: int) -> list[ScrubFinding]:
    """Verify that the state knows of the unique indexes. If it did not, writes would skip their claims."""
    with closing(open_view()) as view, suppress(Damaged):  # `check_group` reports a catalog that can't be read
        state = readable_state(view, group)
        if state is not None and state.has_unique_index != bool(load_copy(view, group).outline.unique_names):
            description = "the state and the catalog disagree on whether there is a unique index"
            return [ScrubFinding(DamagedPart.ROWS, description, keyspace.state_key(group))]
    return []


def readable_state(view: EngineView, group: int) -> GroupState | None:
    """None if it is damaged, which `check_records` reports."""
    state = parse(view.get(keyspace.state_key(group)) or b"", GroupState.FromString)
    return None if isinstance(state, str) else state


def next_limit(limit: int, size: int) -> int:
    """The number of rows for the next slice, if `limit` rows had `size` bytes."""
    return max(1, limit // 2) if size > BYTES_PER_SCAN_MAX else min(per_slice(CHECKED_ROW_WORK), limit * 2)


def count_findings(group: int, counted: RecordCount) -> list[ScrubFinding]:
    """Compare the counters of the group with its records, if both are from the same view."""
    state = counted.state
    if state is None or not counted.is_one_view or (state.keys, state.bytes) == (counted.keys, counted.bytes):
        return []
    expected, found = f"{state.keys} records of {state.bytes} bytes", f"{counted.keys} of {counted.bytes}"
    description = f"the group should have {expected} but has {found}"
    return [ScrubFinding(DamagedPart.ROWS, description, keyspace.state_key(group))]


def check_record_rows(
    view: EngineView, now: Now, group: int, rows: Sequence[Row], counted: RecordCount
) -> Sliced[ScrubStep]:
    """Verify the first records, and that all of their index entries exist. Adds them to `counted`."""
    slice_ = Slice(now=now, work_max=SLICE_WORK_MAX)
    count = work = 0
    findings: list[ScrubFinding] = []
    wanted: dict[bytes, bytes] = {}
    readable: list[tuple[bytes, bytes, list[IndexEntry]]] = []
    try:
        catalog = load_copy(view, group).outline
    except Damaged:
        catalog = None  # `check_group` reports it
    for stored_key, stored in rows:
        if slice_.is_over or len(wanted) * ROW_WORK >= SLICE_WORK_MAX:
            break
        count += 1
        key = keyspace.split_row_key(stored_key)[1]
        record = parse(stored, decode_row)
        if isinstance(record, str):
            findings.append(ScrubFinding(DamagedPart.ROWS, f"the record of {abbreviate(key)}: {record}", stored_key))
            counted.state = None  # the count is incomplete and can't be compared
            continue
        counted.keys += 1
        counted.bytes += record_bytes(key, split_expiry(stored[HEADER_BYTES:])[0][ROW_HEAD_BYTES:])
        if record.expiry_ms and view.get(entry := keyspace.expiry_key(group, record.expiry_ms, key)) is None:
            findings.append(
                ScrubFinding(DamagedPart.ROWS, f"the record of {abbreviate(key)} has no expiry entry", entry)
            )
        derived = derived_entries(stored)
        slice_.spend(decoded := decoding_work(stored[HEADER_BYTES + ROW_HEAD_BYTES :]))
        work += decoded
        readable.append((key, record.value, derived))
        wanted |= {keyspace.index_key(group, name, value, key): key for name, value in (*record.indexes, *derived)}
    missing = yield from check_entries_exist(view, wanted)
    yield work
    # Deriving comes last and needs no view. It can outlast one, and would then begin again and again.
    for key, value, derived in readable:
        if catalog is not None and (problem := (yield from check_derived(catalog, key, value, derived))):
            description = f"the record of {abbreviate(key)} {problem}"
            findings.append(ScrubFinding(DamagedPart.ROWS, description, keyspace.row_key(group, key)))
    findings += missing
    return ScrubStep(count, size_of(rows[:count]) + sum(map(len, wanted)), findings)


def check_entries_exist(view: EngineView, wanted: Mapping[bytes, bytes]) -> Sliced[list[ScrubFinding]]:
    """`wanted` has the stored keys of index entries, each with the key of its record."""
    findings, entries = [], list(wanted)
    for start in range(0, len(entries), ENTRIES_PER_LOOKUP):
        some = entries[start : start + ENTRIES_PER_LOOKUP]
        for entry, found in zip(some, view.get_many(some), strict=True):
            if found is None and not is_postponed(view, keyspace.group_of(entry), wanted[entry]):
                name = keyspace.split_index_key(entry)[1]
                description = f"the record of {abbreviate(wanted[entry])} has no entry in index {public_name(name)}"
                findings.append(ScrubFinding(DamagedPart.ROWS, description, entry))
        yield sum(map(len, some)) + len(some) * ROW_WORK
    return findings


def derived_entries(stored: bytes) -> list[IndexEntry]:
    """The entries of declared indexes in a row that can be read."""
    try:
        return decode_indexes(stored[HEADER_BYTES + ROW_HEAD_BYTES :], DERIVED)
    except ValueError:
        return []  # their index keys are then reported as having no record


def check_derived(catalog: Outline, key: bytes, value: bytes, derived: Sequence[IndexEntry]) -> Sliced[str]:
    """How the derived entries of a record contradict the catalog of its partition (P15). Empty if they do not."""
    by_name: dict[str, set[IndexEntry]] = {}
    for entry in derived:
        by_name.setdefault(entry[0], set()).add(entry)
    for name in dict.fromkeys([*by_name, *catalog.ready_names.on_key(key)]):
        position = catalog.declared.get(name)
        if position is None or catalog.states[position] != DROPPING:
            definition = None if position is None else catalog.definitions[position]
            if problem := (yield from derivation_problem(name, definition, key, value, by_name.get(name, set()))):
                return problem
    return ""


def derivation_problem(
    name: str, definition: IndexDefinition | None, key: bytes, value: bytes, found: set[IndexEntry]
) -> Sliced[str]:
    """As `check_derived`, for the entries in one index."""
    if definition is None:
        return f"has a derived entry in index {public_name(name)}, which is not declared"
    try:
        if found != set((yield from deriver_of(definition).entries_sliced(key, value))):
            return f"does not have the entries that the definition of index {definition.name} gives"
    except NotIndexable as error:
        return f"can't be indexed: {error}"
    return ""


def check_index_rows(now: Now, view: EngineView, rows: Sequence[Row]) -> ScrubStep:
    """Verify that each of the first index entries has a record with that value."""
    findings: list[ScrubFinding] = []
    stored_rows: dict[bytes, bytes | None] = {}
    slice_ = Slice(now=now, work_max=SLICE_WORK_MAX)
    count = 0
    for stored_key, _ in rows:
        if slice_.is_over:
            break
        count += 1
        try:
            group, name, value, key = keyspace.split_index_key(stored_key)
        except ValueError as error:
            findings.append(ScrubFinding(DamagedPart.ROWS, f"an index entry can't be read: {error}", stored_key))
            continue
        if key not in stored_rows:
            stored_rows[key] = view.get(keyspace.row_key(group, key))
        stored = stored_rows[key] or b""
        content = stored[HEADER_BYTES + ROW_HEAD_BYTES :]
        if has_derived(content, (name, value)) and not checksum_problem(stored):
            slice_.spend(len(stored))
            continue
        if is_postponed(view, group, key):
            slice_.spend(len(stored))
            continue
        slice_.spend(decoding_work(content))
        if reason := entry_problem(stored_rows[key], name, value):
            description = f"an entry of index {public_name(name)} for {abbreviate(key)}: {reason}"
            findings.append(ScrubFinding(DamagedPart.ROWS, description, stored_key))
    size = sum(len(stored) for stored in stored_rows.values() if stored is not None)
    return ScrubStep(count, size_of(rows[:count]) + size, findings)


def check_expiry_rows(now: Now, view: EngineView, rows: Sequence[Row]) -> ScrubStep:
    """Verify that each of the first expiry entries has a record that expires at that time."""
    findings: list[ScrubFinding] = []
    slice_ = Slice(now=now, work_max=SLICE_WORK_MAX)
    size = count = 0
    for entry, _ in rows:
        if slice_.is_over:
            break
        count += 1
        expiry_ms, key = keyspace.split_expiry_key(entry)
        stored = view.get(keyspace.row_key(keyspace.group_of(entry), key)) or b""
        size += len(stored)
        record = parse(stored, decode_row)
        slice_.spend(len(stored))
        if isinstance(record, str) or record.expiry_ms != expiry_ms:
            description = f"an expiry entry for {abbreviate(key)} does not match its record"
            findings.append(ScrubFinding(DamagedPart.ROWS, description, entry))
    return ScrubStep(count, size_of(rows[:count]) + size, findings)


def entry_problem(stored: bytes | None, name: str, value: bytes) -> str:
    """Why an index entry does not match its record. Empty if it does."""
    if stored is None:
        return "the record does not exist"
    record = parse(stored, decode_row)
    if isinstance(record, str):
        return f"the record: {record}"
    is_found = (name, value) in record.indexes or (name, value) in derived_entries(stored)
    return "" if is_found else "the record does not have this value"


def content_check(decode: Decode[Any], part: DamagedPart, name_of: Callable[[bytes], str]) -> CheckRows:
    """A check that each row can be decoded. `name_of` names a row by its stored key."""

    def check(_: EngineView, rows: Sequence[Row]) -> ScrubStep:
        problems = [(stored_key, parse(stored, decode)) for stored_key, stored in rows]
        findings = [
            ScrubFinding(part, f"{name_of(stored_key)}: {problem}", stored_key)
            for stored_key, problem in problems
            if isinstance(problem, str)
        ]
        return ScrubStep(len(rows), size_of(rows), findings)

    return check


def check_node_rows(_: EngineView, rows: Sequence[Row]) -> ScrubStep:
    """Verify the node's own records. An empty record is valid: its presence is its content."""
    findings: list[ScrubFinding] = []
    for stored_key, stored in rows:
        problem = checksum_problem(stored) if stored else ""
        if problem:
            name = stored_key[1:].decode(errors="replace")
            findings.append(ScrubFinding(DamagedPart.NODE, f"the node's record {name}: {problem}", stored_key))
    return ScrubStep(len(rows), size_of(rows), findings)


def check_single(
    view: EngineView, stored_key: bytes, decode: Decode[Any], part: DamagedPart, name: str
) -> list[ScrubFinding]:
    """Verify a record that must exist."""
    stored = view.get(stored_key)
    content = "it is missing" if stored is None else parse(stored, decode)
    return [ScrubFinding(part, f"{name}: {content}", stored_key)] if isinstance(content, str) else []


def is_damaged(engine: Engine, stored_key: bytes) -> bool:
    """Whether the value of a key is damaged or missing now. Reads the engine itself and not its cache."""
    with closing(engine.snapshot()) as view:
        stored = view.get(stored_key)
    return stored is None or bool(checksum_problem(stored))


def parse(stored: bytes, decode: Decode[Content]) -> Content | str:
    """The content of a stored value, or the reason why it can't be read."""
    try:
        return decode(verify_checksum(stored))
    except Damaged as error:
        return str(error)
    except (DecodeError, ValueError) as error:
        return f"its content can't be read: {error}"


def checksum_problem(stored: bytes) -> str:
    """The reason why a checksum is wrong. Empty if it is right."""
    try:
        verify_checksum(stored)
    except Damaged as error:
        return str(error)
    return ""


def size_of(rows: Sequence[Row]) -> int:
    return sum(len(key) + len(value) for key, value in rows)


def abbreviate(key: bytes) -> str:
    """A key as it appears in a log event."""
    return repr(key if len(key) <= KEY_BYTES_SHOWN_MAX else key[:KEY_BYTES_SHOWN_MAX] + b"...")
