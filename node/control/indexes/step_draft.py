"""Turns the rows that a leader has read into one step of a build or a drop (P15). builder.py proposes it."""

from collections.abc import Container, Sequence

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import IndexStep, LocalIndex
from ringhold.core.language.indexes.index_derivation import FEW_ENTRIES, NotIndexable, check_total, deriver_of
from ringhold.core.language.slicing import WORK_PER_SLICE, Sliced

from ...state.statemachine.catalog import BUILDING, definition_of, has_built_no_entry
from ...state.statemachine.cost import DECODED_ENTRY_WORK, ROW_WORK, SLICE_WORK_MAX, Cost
from ...state.statemachine.encoding import (
    DERIVED,
    EXPIRING_ROW,
    NO_INDEXES,
    NUMBER_BYTES,
    decode_indexes,
    encode_derived,
    with_derived,
)
from ...state.statemachine.index_gaps import GapSearch
from ...state.statemachine.row_splicing import split_row
from ...state.statemachine.scalar_fields import ScalarSearch
from ...state.storage.checksums import Damaged, verify_checksums
from ...state.storage.engine import Row
from ...state.storage.keyspace import END, PREFIX_BYTES, escape
from .build_quotas import BuildRoom

ADDED_BYTES_MAX = 64 * KIB
"""A step ends when its keys and entries have this size. Raising it delays the commands of clients for longer."""

PROBLEMS_MAX = 64
"""The failed records in a step. They may all have expired, and one command must be able to remove them."""

_EXPIRING = EXPIRING_ROW[0]


class StepDraft:
    """Fills one step. It ends after `scale` slices of work, because replicas apply it at once (P8)."""

    def __init__(
        self, *, stamp: int, index: LocalIndex, room: BuildRoom, scale: int, word_indexes: Container[str]
    ) -> None:
        self._word_indexes = word_indexes
        self._scale = scale
        self._index = index
        self._room = room
        self._definition = definition_of(index.entry)
        deriver = deriver_of(self._definition) if index.state == BUILDING else deriver_of()
        self._deriver = deriver.on_key(index.entry.prefix)
        self._step = IndexStep(stamp=stamp, id=index.entry.id, start=index.position)
        self._gaps = GapSearch([(index.entry.id, self._definition)]) if index.state == BUILDING else None
        self._scalars = ScalarSearch([(index.entry.id, self._definition)] if index.state == BUILDING else [])
        self._add_record = self._step.records.add
        self._cost = Cost()
        self._added_bytes = 0
        self._problems = 0
        self._is_full = room.is_spent
        self._lacks_room = False

    def fill(self, rows: Sequence[Row]) -> Sliced[IndexStep]:
        """Returns the step for the first of these rows. Raises Damaged."""
        step, cost, direct = self._step, self._cost, self._deriver.direct
        name = escape(self._definition.stored_name.encode())
        is_empty = self._index.state == BUILDING and has_built_no_entry(self._index)
        examined = unreported_work = 0
        has_gap = False
        values = []
        for (stored_key, _), row in zip(rows, verify_checksums([stored for _, stored in rows]), strict=True):
            key = stored_key[PREFIX_BYTES:]
            # `old` are the record's encoded entries in this index, and `others` those in all other indexes.
            version, others, old, value_and_expiry = split_row(row, name)
            value = value_and_expiry[:-NUMBER_BYTES] if row[0] == _EXPIRING else value_and_expiry
            values.append(value)
            other_count = others.count(END) // 2  # may be too high
            try:
                if (entries := direct.entries(value)) is None:
                    entries = yield from cost.counting(self._deriver.entries_sliced(value))
                if entries and other_count + len(entries) > FEW_ENTRIES:
                    check_total(self._definition.name, _derived_entries(others) + entries, self._word_indexes)
            except NotIndexable as error:
                self._add_problem(key, version, str(error))
            else:
                has_gap = has_gap or (not entries and self._may_be_gap(value))
                if is_empty := is_empty and not entries:
                    yield from cost.counting(self._count_without_entry(value))
                self._add_change(key, version, old, encode_derived(entries) if entries else b"")
            examined += 1
            work = direct.work + len(row) + other_count * DECODED_ENTRY_WORK
            cost.work += work
            if self._is_full or cost.work >= self._scale * SLICE_WORK_MAX:
                break
            unreported_work += work
            if unreported_work >= WORK_PER_SLICE:
                yield unreported_work
                unreported_work = 0
        step.examined = examined
        step.has_gap = has_gap
        step.ended_scalars.extend(sorted(self._scalars.ended_by(values)))
        # Only an applied failure lets it skip the rest. Replicas ignore the problem of a record that has changed since,
        # and would then call the index ready (P15).
        if examined and not (self._lacks_room and self._index.records_failed):
            step.next = key + b"\x00"  # an empty `next` ends the build or drop
        return step

    def _may_be_gap(self, value: bytes) -> bool:
        return self._gaps is not None and bool(self._gaps.indexes_with_gap(NO_INDEXES + value))

    def _add_change(self, key: bytes, version: int, old: bytes, new: bytes) -> None:
        """Add a record to the step if its entries change. `old` and `new` are its entry lists in this index."""
        self._cost.work += (old + new).count(END) // 2 * (len(key) + ROW_WORK + DECODED_ENTRY_WORK)
        if new == old:
            return
        if new and self._room.shares:
            if problem := self._room.problem(key):
                self._add_problem(key, version, problem)
                self._is_full = self._lacks_room = True
                return
            self._room.add(key, new)
        self._add_record(key=key, version=version, entries=new)
        self._added_bytes += len(key) + len(new)
        self._is_full = self._added_bytes >= self._scale * ADDED_BYTES_MAX or self._room.is_spent

    def _add_problem(self, key: bytes, version: int, problem: str) -> None:
        self._add_record(key=key, version=version, problem=problem)
        self._problems += 1
        self._is_full |= self._problems >= PROBLEMS_MAX

    def _count_without_entry(self, value: bytes) -> Sliced[None]:
        """Count a record without an entry. Those that a partial index filters out are normal, and counted apart."""
        if self._definition.filter is None or (yield from self._definition.filter.matches_sliced(value)):
            self._step.records_without_entries += 1
        else:
            self._step.records_filtered_out += 1


def _derived_entries(entry_list: bytes) -> list[tuple[str, bytes]]:
    """Decode the derived entries of an entry list. Raises Damaged."""
    try:
        return decode_indexes(with_derived(NO_INDEXES, entry_list), DERIVED)
    except ValueError as error:
        raise Damaged(f"a row can't be read: {error}") from error
