"""Applies the commands that give a partition a new catalog, and the steps that build and drop an index (P15).

These commands need no stored outcome: a catalog applies only if it is not older, and a step only at its own position.
Its *stamp* must also be the partition's `catalog_stamp`, which changes with each adopted catalog. A step lists records
with the version that the leader has read and their new entries, and moves the position on to its `next` key.

If the steps of a unique index have added entries without claims, the steps of a second pass follow the last one.
They take long to make and derive nothing, so they name the attempt of their build instead of a stamp.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache

from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    Catalog,
    CatalogEntry,
    ClaimStep,
    GroupState,
    IndexCommand,
    IndexStep,
    LocalIndex,
    StepRecord,
)
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX
from ringhold.core.language.indexes.index_derivation import Deriver

from ..storage import keyspace
from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Reader
from .array_fields import UNDER_WAY, ArrayFields, array_fields_in, nested_indexes_in
from .catalog import (
    BUILDING,
    DERIVING,
    DROPPED,
    DROPPING,
    FAILED,
    MAINTAINED,
    NAME_TAKEN,
    OUTLINES_CACHED_MAX,
    READY,
    CatalogCopy,
    Outline,
    has_failed,
    load_copy,
    outline_of,
)
from .cost import ENTRY_WORK, ROW_WORK
from .encoding import (
    NUMBER_BYTES,
    ROW_HEAD_BYTES,
    SIZE_BYTES,
    stored_entries,
    value_of,
)
from .operations import SET, Operation
from .parts import Parts
from .row_splicing import split_entry_list, split_row
from .scalar_fields import scalar_at_first
from .staged import StagedBatch
from .stored_names import stored_name

FAILURES_KEPT_MAX = 5
"""The failed records that are listed for each index in each partition."""
FAILURES_KEPT_UNTIL_BYTES = 2 * MIB
"""A stored catalog of this size only counts further failures."""

CATALOG_WORK_FACTOR = 2
"""A command reads, checks and writes the whole catalog, so each of its bytes counts as this many more."""

LISTED_BYTE_WORK = 8
"""Passing the entries of other indexes in a row costs about this much work for each of their bytes."""

STEP_READ_BYTES_MAX = 4 * MIB
"""A step ends early after this, which it reaches only if its records have grown since the leader read them (P12)."""

_BRACKET = ord("[")


class DeclaredIndexes:
    """The declared indexes of one partition. Methods that read rows raise Damaged."""

    def __init__(self, *, group: int, state: GroupState, parts: Parts) -> None:
        self.array_fields = ArrayFields(state)
        self._group = group
        self._parts = parts
        self._state = state
        self._row_prefix = keyspace.prefix(keyspace.Kind.ROW, group)
        self._index_prefix = keyspace.prefix(keyspace.Kind.INDEX, group)
        self._outline: Outline | None = None

    def outline(self, reader: Reader | StagedBatch) -> Outline:
        """The outline of the applied catalog. The reader must have all that was applied. Raises Damaged."""
        if self._outline is None:
            self._outline = load_copy(reader, self._group).outline
        return self._outline

    def derivation(self, engine: Reader) -> tuple[Deriver, frozenset[str]]:
        """The deriver of index entries under the current catalog, and the declared names. Raises Damaged."""
        outline = self._outline or self.outline(engine)
        if not outline.ids:
            raise Damaged("the catalog of indexes is missing")
        return outline.deriver, outline.reserved_names

    def failed_entries(self, engine: Reader) -> list[CatalogEntry]:
        """The indexes that have failed here. Raises as `outline`."""
        return self.outline(engine).failed_entries if self._state.catalog_stamp else []

    def apply(self, command: IndexCommand, staged: StagedBatch) -> None:
        """Apply a new catalog, or a step of a build, a drop or a survey. Raises Damaged."""
        if command.begins_survey:
            self.array_fields.begin_survey(self.outline(staged))
            if command.begins_nesting_survey:
                self.array_fields.begin_nesting_survey(self.outline(staged))
        if command.HasField("survey_step"):
            self.array_fields.advance_survey(command.survey_step)
        elif command.WhichOneof("kind"):
            self._change_catalog(command, staged)
        self.array_fields.forget_dropped(self.outline(staged))

    def forget_keys(self, staged: StagedBatch) -> None:
        """Forget which records have failed a build, and where it has stopped, for a purge. Their number stays."""
        if not self._state.catalog_stamp:
            self._state.survey_position = b""  # of a survey whose indexes were dropped, so it may begin anew
            return
        stored = load_copy(staged, self._group).stored
        ended = [each for each in stored.indexes if each.state not in (BUILDING, DROPPING)]
        if any(each.failures or each.position for each in ended):
            for index in ended:
                index.ClearField("failures")
                index.ClearField("position")
            staged.changes[keyspace.catalog_key(self._group)] = add_checksum(stored.SerializeToString())
        staged.cost.work += stored.ByteSize()

    def note_entries(self, entries: Sequence[bytes], staged: StagedBatch) -> None:
        """Note the array fields of a record with several entries. Queries rely on every write calling it."""
        if self._state.survey and len({entry.partition(keyspace.END)[0] for entry in entries}) < len(entries):
            self.array_fields.add(array_fields_in(entries, self.outline(staged)))

    def note_value(self, content: bytes, staged: StagedBatch) -> None:
        """Note a record's nested arrays. Every write with entries must call it, even if they stay the same."""
        if self._state.nesting_survey and content.find(b"[") != content.rfind(b"["):
            self.array_fields.add_nested(nested_indexes_in(content, self.outline(staged)))

    def note_gaps(self, operations: Iterable[Operation], staged: StagedBatch) -> None:
        """Note the gaps that records cause, and the scalar fields that they end.

        Pass a plain Set for every stored record, even one without entries.
        """
        if not (self._state.gapless_indexes or self._state.scalar_fields):
            return
        outline = self._outline or self.outline(staged)
        sets = [each for each in operations if each[0] == SET]
        if self._state.gapless_indexes:
            self._search_gaps(sets, outline)
        if self._state.scalar_fields:
            self._search_scalars(sets, outline)

    def _search_scalars(self, sets: Sequence[Operation], outline: Outline) -> None:
        by_prefix: dict[bytes, list[bytes]] = {}
        for _, key, content in sets:
            by_prefix.setdefault(outline.deriving_by_prefix.longest(key), []).append(value_of(content))
        for prefix, values in by_prefix.items():
            if (search := outline.scalar_search(prefix)) is not None and (ended := search.ended_by(values)):
                self.array_fields.end_scalars(ended)

    def _search_gaps(self, sets: Sequence[Operation], outline: Outline) -> None:
        if len(sets) > 1 and outline.gap_search_of_all.rules_out([content for _, _, content in sets]):
            return
        for _, key, content in sets:
            search = outline.gap_search(outline.deriving_by_prefix.longest(key))
            if search is not None and (index_ids := search.indexes_with_gap(content)):
                self.array_fields.add_gaps(index_ids)

    def _track_gaps(self, command: IndexCommand, before: Outline, after: Outline) -> None:
        """Update the gapless indexes and the scalar fields. A new build is about to visit every record."""
        deriving = after.ids_in(DERIVING)
        begun = after.ids_in((BUILDING,)) - before.ids_in(DERIVING) if command.tracks_gaps else set()
        self.array_fields.set_gapless(deriving.intersection(self._state.gapless_indexes[:]) | begun)
        scalar = {each for each in self._state.scalar_fields[:] if each // FIELDS_MAX in deriving}
        for position in after.positions_in((BUILDING,)) if command.tracks_scalars else ():
            if after.ids[position] in begun:
                scalar.update(scalar_at_first(after.ids[position], after.definitions[position]))
        self.array_fields.set_scalar(scalar)

    def _change_catalog(self, command: IndexCommand, staged: StagedBatch) -> None:
        copy = load_copy(staged, self._group)
        before = copy.outline
        if command.HasField("step"):
            self._step(copy, command.step, staged)
        elif command.HasField("claim_step"):
            self._claim_step(copy, command.claim_step)
        elif command.catalog.version >= copy.stored.catalog.version:
            self._adopt(copy, command.catalog, staged)
        payload = copy.stored.SerializeToString()
        self._outline = outline_of(payload)
        if command.HasField("catalog"):
            self._track_gaps(command, before, self._outline)
        self._state.has_unfinished_index = self._outline.unfinished is not None
        self._state.has_unique_index = bool(self._outline.unique_names)
        staged.changes[keyspace.catalog_key(self._group)] = add_checksum(payload)
        staged.cost.work += CATALOG_WORK_FACTOR * len(payload)

    def add_entries(self, key: bytes, version: int, operand: bytes, staged: StagedBatch) -> None:
        """Apply an INDEX_RECORD, unless its entries were derived under another catalog. Raises Damaged."""
        stamp, entries = int.from_bytes(operand[:NUMBER_BYTES], "big"), operand[NUMBER_BYTES:]
        if stamp == self._state.catalog_stamp:
            name, end, _ = split_entry_list(entries)[0].partition(keyspace.END)
            self._index_record(LocalIndex(), name + end, StepRecord(key=key, version=version, entries=entries), staged)

    def _adopt(self, copy: CatalogCopy, catalog: Catalog, staged: StagedBatch) -> None:
        """Bring the indexes in line with a catalog, which may be many versions ahead after `ringhold recover`."""
        indexes = copy.stored.indexes
        positions, wanted = _differences(copy.outline, catalog.SerializeToString())
        changed: dict[str, LocalIndex] = {}
        gone = []
        for position in positions:
            index = indexes[position]
            if (adopted := self._adopted(index, wanted.get(index.entry.id), staged)) is None:
                gone.append(position)
            else:
                index.CopyFrom(adopted)
                changed[stored_name(index.entry)] = index
        for entry in wanted.values():
            # If an earlier index of this name is still being dropped, the catalog is sent again later.
            if (name := stored_name(entry)) not in changed:
                is_gone = entry.is_dropped
                indexes.append(LocalIndex(entry=entry, state=DROPPED) if is_gone else self._declare(entry, staged))
                changed[name] = indexes[-1]
        # An index that has failed in another partition fails here too, so that it refuses no write.
        failed = {entry.id for entry in wanted.values() if entry.has_failed}
        for index in changed.values():
            if index.state in DERIVING and index.entry.id in failed:
                index.state = FAILED
        for position in reversed(gone):
            del indexes[position]
        copy.stored.catalog.CopyFrom(catalog)
        self._state.catalogs_adopted += 1
        self._state.catalog_stamp = self._state.catalogs_adopted if indexes else 0

    def _adopted(self, index: LocalIndex, entry: CatalogEntry | None, staged: StagedBatch) -> LocalIndex | None:
        """What becomes of an index whose id has this entry in the new catalog. None if it is forgotten."""
        if entry is None or entry.is_dropped or stored_name(entry) != stored_name(index.entry):
            if index.state in MAINTAINED:
                return self._begin(index.entry, DROPPING)
            return index if index.state == DROPPING else None
        if has_failed(index) and entry.attempt != index.entry.attempt:
            return self._begin_again(index, entry) if index.state == FAILED else self._declare(entry, staged)
        if index.state == DROPPED:
            return None
        index.entry.attempt = entry.attempt
        index.entry.is_successor = entry.is_successor
        return index

    def _declare(self, entry: CatalogEntry, staged: StagedBatch) -> LocalIndex:
        """Begin a build, unless the name has entries, which can only be explicit ones, or a part may add some."""
        name = stored_name(entry)
        found = staged.scan(*keyspace.index_range(self._group, name, keyspace.Bounds(b"", b"")), limit=1)
        key = key_of_entry(found[0][0]) if found else self._parts.key_with_explicit_entry(name)
        if key is None:
            return self._begin(entry, BUILDING)
        index = LocalIndex(entry=entry, state=NAME_TAKEN, records_failed=1)
        index.failures.add(key=key, reason="the record has an explicit entry under the name of the index")
        return index

    def _begin(self, entry: CatalogEntry, state: "LocalIndex.State") -> LocalIndex:
        return LocalIndex(entry=entry, state=state, position=entry.prefix, records_total=self._state.keys)

    def _begin_again(self, failed: LocalIndex, entry: CatalogEntry) -> LocalIndex:
        """The entries of the failed build stay, so they need their second pass, whatever steps this build takes."""
        index = self._begin(entry, BUILDING)
        index.needs_second_pass = failed.needs_second_pass
        return index

    def _is_next(self, step: IndexStep, index: LocalIndex) -> bool:
        """Whether a step begins at the position of the index. Both passes may begin at the empty one."""
        expected = (self._state.catalog_stamp, index.entry.id, index.position)
        return not index.is_claiming and (step.stamp, step.id, step.start) == expected

    def _step(self, copy: CatalogCopy, step: IndexStep, staged: StagedBatch) -> None:
        index = copy.unfinished
        if index is None or not self._is_next(step, index):
            return
        index.needs_second_pass |= step.defers_claims
        if step.has_gap:
            self.array_fields.add_gaps([step.id])
        self.array_fields.end_scalars(step.ended_scalars[:])
        name = keyspace.escape(stored_name(index.entry).encode())
        failures_max = _failures_max(copy, index)
        self.outline(staged)  # loading it within the loop would end the step earlier than on other replicas
        read_max = staged.bytes_read + STEP_READ_BYTES_MAX
        index.position = step.next
        records = step.records[:]
        staged.prefetch([self._row_prefix + record.key for record in records])
        for count, record in enumerate(records):
            if staged.bytes_read > read_max:
                index.position = record.key
                index.records_done += count
                return
            self._index_record(index, name, record, staged)
            if record.problem:
                del index.failures[failures_max:]
        index.records_done += step.examined
        index.records_without_entries += step.records_without_entries
        index.records_filtered_out += step.records_filtered_out
        if step.next:
            return
        if index.needs_second_pass:
            index.is_claiming = True
        else:
            _end(index)

    def _claim_step(self, copy: CatalogCopy, step: ClaimStep) -> None:
        """A duplicate counts even if its record has changed since: a write that keeps a value takes no claim."""
        index = next((each for each in copy.with_id(step.id) if is_next_claim_step(step, each)), None)
        if index is None:
            return
        listed = {each.key for each in index.failures}  # a record with several values may be in several steps
        duplicates = [each for each in step.duplicates if each.key not in listed]
        index.records_failed += len(duplicates)
        index.failures.extend(duplicates[: max(0, _failures_max(copy, index) - len(index.failures))])
        index.entries_done += step.examined
        index.position = step.next
        if not step.next:
            index.is_claiming = False
            _end(index)

    def _index_record(self, index: LocalIndex, name: bytes, record: StepRecord, staged: StagedBatch) -> None:
        """Replace the entries of a record in one index. If it has changed since it was read, that write has done so."""
        key = record.key
        row_key = self._row_prefix + key
        stored = staged.get(row_key)
        if stored is None:
            return
        row = verify_checksum(stored)
        version, others, old, rest = split_row(row, name)
        if version != record.version:
            return
        if record.problem:
            index.records_failed += 1
            index.failures.add(key=key, reason=record.problem, other_key=record.other_key)
        state = self._state
        new = record.entries
        size = state.bytes + len(new) - len(old)
        if size < 0:
            raise Damaged("the group has more records than its state says")
        state.bytes = size
        content = b"".join(((len(others) + len(new)).to_bytes(SIZE_BYTES), others, new, rest))
        staged.changes[row_key] = add_checksum(row[:ROW_HEAD_BYTES] + content)
        if state.survey == UNDER_WAY:  # as in 0.4.0. Afterwards, the arrays of the other indexes are known.
            self.note_entries(stored_entries(content), staged)
        if _BRACKET in rest:
            self.note_value(content, staged)
        cost = staged.cost
        cost.written += (written := len(key) + len(content))
        cost.work += written + len(others) * LISTED_BYTE_WORK
        changed = old + new
        if changed.count(keyspace.END) != 2:  # not exactly one entry
            self._replace_index_rows(key, split_entry_list(old), split_entry_list(new), staged)
            return
        # The same, but faster, for a record that gains or loses its only entry.
        staged.changes[self._index_prefix + changed[SIZE_BYTES:] + key] = b"" if new else None
        cost.work += len(changed) + len(key) + ROW_WORK + ENTRY_WORK

    def _replace_index_rows(self, key: bytes, old: list[bytes], new: list[bytes], staged: StagedBatch) -> None:
        self.note_entries(new, staged)
        lost, gained = staged.cost.add_entries(key, old, new)
        for entry in lost:
            staged.changes[self._index_prefix + entry + key] = None
        for entry in gained:
            staged.changes[self._index_prefix + entry + key] = b""


def is_next_claim_step(step: ClaimStep, index: LocalIndex) -> bool:
    """Whether a step continues the second pass. What other indexes have done since it was begun does not matter."""
    is_in_second_pass = index.state == BUILDING and index.is_claiming
    return is_in_second_pass and (step.attempt, step.start) == (index.entry.attempt, index.position)


def _failures_max(copy: CatalogCopy, index: LocalIndex) -> int:
    return len(index.failures) if copy.stored.ByteSize() >= FAILURES_KEPT_UNTIL_BYTES else FAILURES_KEPT_MAX


def _end(index: LocalIndex) -> None:
    index.state = DROPPED if index.state == DROPPING else FAILED if index.records_failed else READY


@lru_cache(maxsize=OUTLINES_CACHED_MAX)
def _differences(outline: Outline, encoded_catalog: bytes) -> tuple[list[int], dict[int, CatalogEntry]]:
    """The positions of the indexes that a catalog may change, and its entries by id, without the unchanged ones."""
    wanted = {entry.id: entry for entry in Catalog.FromString(encoded_catalog).entries}
    positions = []
    for position, index in enumerate(outline.stored.indexes):
        entry = wanted.get(outline.ids[position])
        is_working = entry is not None and index.state in DERIVING and not (entry.is_dropped or entry.has_failed)
        if is_working and entry == index.entry:
            del wanted[index.entry.id]
        else:
            positions.append(position)
    return positions, wanted


def key_of_entry(stored_key: bytes) -> bytes:
    """The record's key in the stored key of an index entry. Raises Damaged."""
    try:
        return keyspace.split_index_key(stored_key)[3]
    except ValueError as error:
        raise Damaged(f"an index entry can't be read: {error}") from error
