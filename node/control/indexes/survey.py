"""Finds the array fields and nested arrays in records from earlier feature levels (statemachine/array_fields.py).

A step of this *survey* may be made of outdated rows, because every write since the survey began has noted its own.
"""

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import SurveyStep
from ringhold.core.language.slicing import WORK_PER_SLICE, Sliced, per_slice

from ...state.statemachine.array_fields import array_fields_in, nested_indexes_in
from ...state.statemachine.catalog import Outline
from ...state.statemachine.cost import ENTRY_WORK, ROW_WORK, entries_in
from ...state.statemachine.encoding import ROW_HEAD_BYTES, stored_entries
from ...state.storage import keyspace
from ...state.storage.checksums import verify_checksums
from ...state.storage.engine import Reader

SURVEY_STEP_WORK_MAX = 1_024 * KIB
"""Raising it makes fewer commands, and lets the builds of other partitions wait for longer."""

SCANNED_ROW_WORK = 256
SCANNED_BYTES_PER_WORK = 4
"""The price of a row that is only read and searched for a byte, which is much cheaper than parsing it."""


def next_survey_step(
    reader: Reader,
    group: int,
    outline: Outline,
    position: bytes,
    *,
    covers_arrays: bool = True,
) -> Sliced[SurveyStep]:
    """The step of a survey from `position` on. It reads only the keys that some index covers. Raises Damaged."""
    found: set[int] = set()
    nested: set[int] = set()

    def step_until(end: bytes) -> SurveyStep:
        return SurveyStep(
            start=position,
            next=end,
            array_fields=sorted(found),
            covers_nesting=True,
            nested_indexes=sorted(nested),
        )

    following = position
    work = 0
    for prefix in sorted({each.prefix for each in outline.definitions}):
        following = max(following, prefix)
        end = keyspace.keys_with_prefix(prefix).end
        while not end or following < end:
            if work >= SURVEY_STEP_WORK_MAX:
                return step_until(following)
            (remaining,) = keyspace.row_ranges([group], keyspace.Bounds(following, end))
            rows = reader.scan(
                *remaining, limit=per_slice(SCANNED_ROW_WORK), bytes_max=SCANNED_BYTES_PER_WORK * WORK_PER_SLICE
            )
            payloads = verify_checksums([stored for _, stored in rows])
            scan_work = ROW_WORK + max(len(rows) * SCANNED_ROW_WORK, sum(map(len, payloads)) // SCANNED_BYTES_PER_WORK)
            yield scan_work
            if not rows:
                break
            work += scan_work  # only now, because a step must advance before it may end
            # A nested array takes two brackets. An array field may take none, because it can be a default.
            suspects = payloads if covers_arrays else [row for row in payloads if row.find(b"[") != row.rfind(b"[")]
            for row in suspects:
                content = row[ROW_HEAD_BYTES:]
                nested.update(nested_indexes_in(content, outline))
                if covers_arrays:
                    found.update(array_fields_in(stored_entries(content), outline))
                row_work = len(content) + ENTRY_WORK * entries_in(content)[0]
                work += row_work
                yield row_work
            following = rows[-1][0][keyspace.PREFIX_BYTES :] + b"\x00"
    # An empty `next` ends the survey.
    return step_until(b"")
