"""Verifies the rows of a healthy replica in order: their formats, their index entries and the group's counters.

Each *portion* of rows is read, added to the sweep's sums (sweep.py) and passed by the cursor without a pause, so every
write is either before or after it. If the sums or counters are wrong at the end, the sweep reads the rows again as a
*search*, to name the keys.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any, NamedTuple

from google.protobuf.message import DecodeError

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim, GroupState
from ringhold.core.language.slicing import Sliced

from ...base.runtime.slices import Slice
from ...state.statemachine.catalog import Outline, decode_catalog, load_copy
from ...state.statemachine.consistent_snapshots import decode_preserved
from ...state.statemachine.cost import ROW_WORK, SLICE_WORK_MAX, checking_work
from ...state.statemachine.dedupe import SHARES_MINUTE, decode_share, decode_stored_outcome
from ...state.statemachine.encoding import DERIVED, SIZE_BYTES, split_expiry
from ...state.statemachine.history import decode_change
from ...state.statemachine.index_rows import decode_postponed, is_postponed
from ...state.statemachine.parts import decode_decision, decode_part
from ...state.statemachine.sizes import ENTRIES_AT
from ...state.statemachine.stored_names import public_name
from ...state.storage import keyspace
from ...state.storage.checksums import HEADER_BYTES, Damaged, decode_message, verify_checksums
from ...state.storage.engine import EngineView, Row
from ...state.storage.keyspace import PREFIX_BYTES, Kind, dedupe_key, group_of, state_key
from .record_checks import check_records
from .steps import CheckContext, DamagedPart, Decode, ScrubFinding, ScrubStep, abbreviate, check_single, parse, size_of
from .sweep import COUNTED_KINDS, ENTRY_KINDS, Sweep, entries_end, listed_entries

PORTION_ROWS_MIN = 32
PORTION_ROWS_MAX = 1_024
PORTION_BYTES_MAX = 128 * KIB
"""Records may consist of index entries, and summing so many bytes of those takes about 5 ms."""
CONTENTS: dict[Kind, tuple[str, Decode[Any]]] = {
    Kind.DEDUPE: ("the outcome of a request", decode_stored_outcome),
    Kind.HISTORY: ("a change in the history", decode_change),
    Kind.CATALOG: ("the catalog of indexes", decode_catalog),
    Kind.PRESERVED: ("a row of a backup snapshot", decode_preserved),
}


def portion_rows(bytes_per_s: int) -> int:
    """The rows in a portion. A slow scrub reads few: it notices requests and reports only between portions."""
    rows = bytes_per_s // (4 * KIB) if bytes_per_s else PORTION_ROWS_MAX
    return min(max(rows, PORTION_ROWS_MIN), PORTION_ROWS_MAX)


def check_group(checking: CheckContext, sweep: Sweep, rows_max: int = PORTION_ROWS_MAX) -> Sliced[None]:
    """Continue a sweep to its end. The caller must pass every write to `Sweep.follow`."""
    with closing(checking.open_view()) as view:
        state_step = check_state(view, sweep.group)
    yield checking.report(state_step)
    while sweep.kinds:
        kind = sweep.kinds[0]
        check_portion = check_entry_portion if kind in ENTRY_KINDS else check_row_portion
        while (step := (yield from check_portion(checking, sweep, rows_max))) is not None:
            yield checking.report(step)
        if kind in COUNTED_KINDS:
            compare_counters(checking, sweep)
        sweep.end_kind()
    # Counters come last: the first finding starts a rebuild, and should name a key if possible.
    findings = [ScrubFinding(DamagedPart.ROWS, each, state_key(sweep.group)) for each in sweep.miscounts.values()]
    yield checking.report(ScrubStep(0, 0, findings))


def check_row_portion(checking: CheckContext, sweep: Sweep, rows_max: int) -> Sliced[ScrubStep | None]:
    """Check the next portion of rows that have values. None at the end of the current kind."""
    kind = sweep.kinds[0]
    with closing(checking.open_view()) as view:
        start, end = sweep.unchecked(view)
        rows = view.scan(start, end, limit=rows_max, bytes_max=PORTION_BYTES_MAX)
        size = size_of(rows)
        if kind is Kind.ROW and not sweep.is_search and checking.observe_records is not None:
            checking.observe_records(start, rows, size)
        if not rows:
            return None
        catalog = readable_catalog(view, sweep.group) if kind is Kind.ROW else None
    sweep.read_rows(rows)
    findings: list[ScrubFinding] = []
    if sweep.is_search:
        if kind is Kind.ROW:
            yield from check_entries(checking, sweep.suspects(listed_entries(sweep.group, rows)), kind)
    elif kind is Kind.ROW:
        findings = yield from check_records(catalog, rows)
        sweep.has_damaged_record |= bool(findings)
    else:
        findings = yield from check_contents(kind, rows)
    sweep.checked_until = rows[-1][0] + b"\x00"
    return ScrubStep(len(rows), size, findings)


def check_entry_portion(checking: CheckContext, sweep: Sweep, rows_max: int) -> Sliced[ScrubStep | None]:
    """Check the next portion of index or expiry entries. None at the end of the current kind."""
    kind = sweep.kinds[0]
    with closing(checking.open_view()) as view:
        (entries,) = view.scan_keys([sweep.unchecked(view)], limit=rows_max)
        state = readable_state(view, sweep.group)
    if kind is Kind.INDEX and state is not None and state.postponed_records:
        sweep.are_sums_void = True  # the index is behind its records
    if not entries:
        return None
    sweep.read_entries(entries)
    if sweep.is_search:
        yield from check_entries(checking, sweep.suspects(entries), kind)
    sweep.checked_until = entries[-1] + b"\x00"
    return ScrubStep(len(entries), sum(map(len, entries)))


def compare_counters(checking: CheckContext, sweep: Sweep) -> None:
    """Compare the state's counters with the rows of the current kind, once all of them have been read."""
    kind = sweep.kinds[0]
    with closing(checking.open_view()) as view:
        state = readable_state(view, sweep.group)
    if state is None or (kind is Kind.ROW and sweep.has_damaged_record):
        return  # the cause of any difference has been reported
    if problem := counter_problem(kind, state, sweep.count, sweep.size):
        sweep.miscounts[kind] = problem


class CountedKind(NamedTuple):
    """Rows that `GroupState` counts. `decode` takes the last part of a key and the value, or raises Damaged."""

    name: str
    decode: Callable[[bytes, bytes], object]
    count_field: str
    size_field: str = ""


COUNTERS = {
    Kind.PREPARED: CountedKind("prepared part", decode_part, "prepared_parts", "prepared_bytes"),
    Kind.DECISION: CountedKind("decision", decode_decision, "decisions"),
    Kind.CLAIM: CountedKind("claim", lambda _, stored: decode_message(Claim, stored), "claims"),
    Kind.POSTPONED: CountedKind("postponed record", lambda _, stored: decode_postponed(stored), "postponed_records"),
}


def check_contents(kind: Kind, rows: Sequence[Row]) -> Sliced[list[ScrubFinding]]:
    if kind is Kind.CLAIM and are_valid_claims(rows):
        return []
    findings = []
    for stored_key, stored in rows:
        if problem := content_problem(kind, stored_key, stored):
            findings.append(ScrubFinding(DamagedPart.ROWS, problem, stored_key))
        yield ROW_WORK + checking_work(stored, has_patches=False)
    return findings


def are_valid_claims(rows: Sequence[Row]) -> bool:
    """Whether all claims can be decoded. They can be as numerous as records, so they are verified together first."""
    try:
        list(map(Claim.FromString, verify_checksums([stored for _, stored in rows])))
    except Damaged, DecodeError:
        return False
    return True


def content_problem(kind: Kind, stored_key: bytes, stored: bytes) -> str:
    """Why a row can't be decoded, or empty. It does not name the row, because a claim's key is a record's value."""
    if (counted := COUNTERS.get(kind)) is not None:
        try:
            counted.decode(stored_key[PREFIX_BYTES:], stored)
        except Damaged as error:
            return f"a {counted.name}: {error}"
        return ""
    name, decode = CONTENTS[kind]
    if kind is Kind.DEDUPE and stored_key >= dedupe_key(group_of(stored_key), SHARES_MINUTE, b""):
        name, decode = "a user's share of the outcomes", decode_share
    content = parse(stored, decode)
    return f"{name}: {content}" if isinstance(content, str) else ""


def counter_problem(kind: Kind, state: GroupState, count: int, size: int) -> str:
    """How the state contradicts the number and size of the rows. Empty if it does not."""
    if kind is Kind.ROW:
        if (state.keys, state.bytes) == (count, size):
            return ""
        return f"the group should have {state.keys} records of {state.bytes} bytes but has {count} of {size}"
    counted = COUNTERS[kind]
    if (expected := getattr(state, counted.count_field)) != count:
        return f"the group should have {expected} {counted.name}s but has {count}"
    if counted.size_field and (expected := getattr(state, counted.size_field)) != size:
        return f"the {counted.name}s should have {expected} bytes but have {size}"
    return ""


def check_state(view: EngineView, group: int) -> ScrubStep:
    """Verify the state, and that it knows of the unique indexes. If it did not, writes would skip their claims."""
    key = state_key(group)
    findings = check_single(view, key, GroupState.FromString, DamagedPart.ROWS, "the state")
    state = readable_state(view, group)
    catalog = readable_catalog(view, group)
    if state is not None and catalog is not None and state.has_unique_index != bool(catalog.unique_names):
        description = "the state and the catalog disagree on whether there is a unique index"
        findings.append(ScrubFinding(DamagedPart.ROWS, description, key))
    return ScrubStep(1, len(view.get(key) or b""), findings)


def readable_state(view: EngineView, group: int) -> GroupState | None:
    """The group's state. None if it is damaged, which `check_state` reports."""
    state = parse(view.get(state_key(group)) or b"", GroupState.FromString)
    return None if isinstance(state, str) else state


def readable_catalog(view: EngineView, group: int) -> Outline | None:
    """The outline of the group's catalog. None if it is damaged, which `check_contents` reports."""
    try:
        return load_copy(view, group).outline
    except Damaged:
        return None


def check_entries(checking: CheckContext, entries: Sequence[bytes], kind: Kind) -> Sliced[None]:
    """Look up the suspect index or expiry entries found in rows of this kind, to name the key behind a wrong sum.

    An entry and its record are compared in one view. They change in one batch unless the record is marked as postponed,
    so concurrent writes cause no finding.
    """
    problem_of = missing_entry_problem if kind is Kind.ROW else stray_entry_problem
    left = list(reversed(entries))
    while left:
        slice_ = Slice(now=checking.now, work_max=SLICE_WORK_MAX)
        findings = []
        with closing(checking.open_view()) as view:
            while left and not slice_.is_over:
                entry = left.pop()
                if problem := problem_of(view, entry):
                    findings.append(ScrubFinding(DamagedPart.ROWS, problem, entry))
                slice_.spend(len(entry) + 2 * ROW_WORK)
        yield checking.report(ScrubStep(0, 0, findings))


def missing_entry_problem(view: EngineView, entry: bytes) -> str:
    """Describe an entry that is missing although an intact record lists it. Otherwise empty."""
    if view.get(entry) is not None:
        return ""
    try:
        name, key = split_entry(entry)
    except ValueError:
        return ""  # its record has been reported as unreadable
    if why_not_listed(view, entry, key):
        return ""
    if entry[0] == Kind.EXPIRY:
        return f"the record of {abbreviate(key)} has no expiry entry"
    if is_postponed(view, keyspace.group_of(entry), key):
        return ""
    return f"the record of {abbreviate(key)} has no entry in index {name}"


def stray_entry_problem(view: EngineView, entry: bytes) -> str:
    """Describe an entry that exists although no intact record lists it. Otherwise empty."""
    try:
        name, key = split_entry(entry)
    except ValueError as error:
        return f"an index entry can't be read: {error}"
    reason = why_not_listed(view, entry, key)
    if not reason or view.get(entry) is None:
        return ""
    if entry[0] == Kind.EXPIRY:
        return f"an expiry entry for {abbreviate(key)} does not match its record"
    if is_postponed(view, keyspace.group_of(entry), key):
        return ""
    return f"an entry of index {name} for {abbreviate(key)}: {reason}"


def split_entry(entry: bytes) -> tuple[str, bytes]:
    """The name of an entry's index, if any, and the key of its record. Raises ValueError."""
    if entry[0] == Kind.EXPIRY:
        return "", keyspace.split_expiry_key(entry)[1]
    _, name, _, key = keyspace.split_index_key(entry)
    return public_name(name), key


def why_not_listed(view: EngineView, entry: bytes, key: bytes) -> str:
    """Why the record does not account for an entry. Empty if it is intact and lists the entry."""
    stored = view.get(keyspace.row_key(keyspace.group_of(entry), key))
    if stored is None:
        return "the record does not exist"
    if isinstance(problem := parse(stored, bytes), str):
        return f"the record: {problem}"
    listed = entry[PREFIX_BYTES : len(entry) - len(key)]
    if entry[0] == Kind.EXPIRY:
        is_listed = 0 < split_expiry(stored[HEADER_BYTES:])[1] == int.from_bytes(listed)
    else:
        # This avoids parsing thousands of other entries. No escaped name or value can imitate the size's zero byte.
        sizes = [(mark | len(listed)).to_bytes(SIZE_BYTES) for mark in (DERIVED, 0)]
        is_listed = any(stored.find(size + listed, ENTRIES_AT, entries_end(stored)) >= 0 for size in sizes)
    return "" if is_listed else "the record does not have this value"
