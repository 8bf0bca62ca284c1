"""Reads the rows of a healthy replica in order, and hands each portion to its check and to the sweep's sums.

A portion is read, summed and passed by the cursor without a pause, so every write is either before or after it.
"""

from contextlib import closing

from ...api._internal.slicing import Sliced
from ...api.limits import KIB
from ..storage.keyspace import Kind, state_key
from .entry_checks import check_entries
from .record_checks import check_records
from .state_checks import check_contents, check_state, counter_problem, readable_catalog, readable_state
from .steps import Checking, DamagedPart, ScrubFinding, ScrubStep, size_of
from .sweep import COUNTED_KINDS, ENTRY_KINDS, Sweep, listed_entries

PORTION_ROWS_MIN = 32
PORTION_ROWS_MAX = 1_024
PORTION_BYTES_MAX = 128 * KIB
"""Records may consist of index entries, and summing so many bytes of those takes about 5 ms."""


def portion_rows(bytes_per_s: int) -> int:
    """A slow scrub reads small portions, because it notices requests and reports progress only between them."""
    rows = bytes_per_s // (4 * KIB) if bytes_per_s else PORTION_ROWS_MAX
    return min(max(rows, PORTION_ROWS_MIN), PORTION_ROWS_MAX)


def check_group(checking: Checking, sweep: Sweep, rows_max: int = PORTION_ROWS_MAX) -> Sliced[None]:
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


def check_row_portion(checking: Checking, sweep: Sweep, rows_max: int) -> Sliced[ScrubStep | None]:
    """None at the end of the current kind."""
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


def check_entry_portion(checking: Checking, sweep: Sweep, rows_max: int) -> Sliced[ScrubStep | None]:
    """None at the end of the current kind."""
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


def compare_counters(checking: Checking, sweep: Sweep) -> None:
    """Call it when all rows of the current kind have been read."""
    kind = sweep.kinds[0]
    with closing(checking.open_view()) as view:
        state = readable_state(view, sweep.group)
    if state is None or (kind is Kind.ROW and sweep.has_damaged_record):
        return  # the cause of any difference has been reported
    if problem := counter_problem(kind, state, sweep.count, sweep.size):
        sweep.miscounts[kind] = problem
