"""Looks up suspect index and expiry entries, to name the key behind a wrong sum.

An entry and its record are compared in one view. They change in one batch unless the record is marked as postponed, so
concurrent writes cause no finding.
"""

from collections.abc import Sequence
from contextlib import closing

from ...api._internal.slicing import Sliced
from ..runtime.slices import Slice
from ..statemachine.cost import ROW_WORK, SLICE_WORK_MAX
from ..statemachine.encoding import DERIVED, SIZE_BYTES, split_expiry
from ..statemachine.index_rows import is_postponed
from ..statemachine.sizes import ENTRIES_AT
from ..statemachine.stored_names import public_name
from ..storage import keyspace
from ..storage.checksums import HEADER_BYTES
from ..storage.engine import EngineView
from ..storage.keyspace import PREFIX_BYTES, Kind
from .steps import Checking, DamagedPart, ScrubFinding, ScrubStep, abbreviate, parse
from .sweep import entries_end


def check_entries(checking: Checking, entries: Sequence[bytes], kind: Kind) -> Sliced[None]:
    """Verify the entries that were found in rows of this kind."""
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
    """Empty unless the entry is missing although an intact record lists it."""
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
    """Empty unless the entry exists although no intact record lists it."""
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
    """The name of its index, if any, and the key of its record. Raises ValueError."""
    if entry[0] == Kind.EXPIRY:
        return "", keyspace.split_expiry_key(entry)[1]
    _, name, _, key = keyspace.split_index_key(entry)
    return public_name(name), key


def why_not_listed(view: EngineView, entry: bytes, key: bytes) -> str:
    """Empty if the record is intact and lists the entry."""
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
