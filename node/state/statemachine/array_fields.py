"""Notes the *array fields* of a partition: the fields of an index in which one record has ever had several values.

In all other fields, all conditions of a filter apply to one value, so a leader may combine them (P19). Replicas
parse no JSON, so they compare the entries of a record. The result is a part of `GroupState`: it is undone with a branch
that is only tried, and is copied with the rows. See docs/internals/query-execution.md.

Indexes with entries from nested arrays are noted in the same way. Gaps (index_gaps.py) need no
survey, because an index counts as gapless only if it has been tracked since its build began. The same holds for scalar
fields (scalar_fields.py).
"""

import re
from bisect import bisect_left
from collections.abc import Iterable, MutableSequence, Sequence
from typing import NamedTuple

from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, SurveyStep
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX, IndexDefinition

from ..storage.keyspace import END, escaped_fields
from .catalog import Outline
from .encoding import stored_entries, value_of
from .scalar_fields import field_number

NOT_BEGUN = GroupState.SURVEY_UNSPECIFIED
UNDER_WAY = GroupState.SURVEY_UNDER_WAY
DONE = GroupState.SURVEY_DONE
SEARCHED_BYTES_MAX = 64 * KIB
"""A larger value with two opening brackets counts as nested, because searching it would stall the node (P8)."""

# These match the reversed text: a pattern that begins with a rare literal is searched many times faster.
_INNER_ARRAY = re.compile(rb"\[\s*+[\[,]")
_NAME_OF_ARRAY = re.compile(rb'\[(?=\s*+:\s*+"([^"]*+)"(\\?))')


def array_fields_in(entries: Sequence[bytes], outline: Outline) -> list[int]:
    """The numbers of the fields in which the entries of one record differ."""
    values_by_name: dict[bytes, list[bytes]] = {}
    for entry in entries:
        name, value, _ = entry.split(END)
        values_by_name.setdefault(name, []).append(value)
    found = []
    for name, values in values_by_name.items():
        if len(values) == 1 or (position := outline.declared_by_entry_name.get(name + END)) is None:
            continue
        count = len(outline.definitions[position].fields)
        columns = zip(*map(escaped_fields, values), strict=False) if count > 1 else [values]
        places = [place for place, column in zip(range(count), columns, strict=False) if len(set(column)) > 1]
        found += [field_number(outline.ids[position], place) for place in places]
    return found


def nested_indexes_in(content: bytes, outline: Outline) -> list[int]:
    """The ids of the indexes in which a record may have an entry from an array within an array. Raises Damaged.

    `{"a": [[5]]}` has the entry 5 but does not match `{"a": 5}`, so a count in such an index must read the records
    (P19). This searches the JSON text, and may name too many indexes, but never too few. The result is replicated
    state, and must not change without a new feature level.
    """
    value = value_of(content)
    if value.find(b"[") == value.rfind(b"["):  # at most one bracket
        return []
    names = None
    if len(value) <= SEARCHED_BYTES_MAX:
        backwards = value[::-1]
        if not _INNER_ARRAY.search(backwards):
            return []
        names = _names_of_arrays(backwards)
    found = []
    for index in dict.fromkeys(entry.partition(END)[0] for entry in stored_entries(content)):
        position = outline.declared_by_entry_name.get(index + END)
        if position is not None and (names is None or names & _names_on_paths(outline.definitions[position])):
            found.append(outline.ids[position])
    return found


def _names_of_arrays(backwards: bytes) -> set[bytes] | None:
    """The members whose values are arrays. None if a name has an escape sequence, and so could be any name."""
    found = set(_NAME_OF_ARRAY.findall(backwards))
    if any(backslash or b"\\" in name for name, backslash in found):
        return None
    return {name[::-1] for name, _ in found}


def _names_on_paths(definition: IndexDefinition) -> set[bytes]:
    return {name.encode() for field in definition.fields for step in field.steps for name in step.member_names}


class FieldFacts(NamedTuple):
    """What kinds of records the indexes of one partition have had. A branch that was undone leaves them too careful."""

    arrays: frozenset[int] | None
    """The numbers of the array fields; None until the survey is done."""
    nested: frozenset[int] | None
    """The ids of the indexes with entries from nested arrays; None until their survey is done."""
    gapless: frozenset[int]
    """The ids of the indexes without gaps."""
    scalar: frozenset[int]
    """The numbers of the fields in which no record has had an array or NaN."""


UNKNOWN_FACTS = FieldFacts(None, None, frozenset(), frozenset())


class ArrayFields:
    """The array fields of one partition. A *survey* reads the old records; writes are noted once it has begun."""

    def __init__(self, state: GroupState) -> None:
        self._state = state
        self._publish()

    def _publish(self) -> None:
        state = self._state
        self.facts = FieldFacts(
            arrays=frozenset(state.array_fields) if state.survey == DONE else None,
            nested=frozenset(state.nested_indexes) if state.nesting_survey == DONE else None,
            gapless=frozenset(state.gapless_indexes),
            scalar=frozenset(state.scalar_fields),
        )

    def set_gapless(self, index_ids: Iterable[int]) -> None:
        self._state.gapless_indexes[:] = sorted(index_ids)
        self._publish()

    def add_gaps(self, index_ids: Sequence[int]) -> None:
        gapless = set(self._state.gapless_indexes[:])
        if not gapless.isdisjoint(index_ids):
            self.set_gapless(gapless.difference(index_ids))

    def set_scalar(self, numbers: Iterable[int]) -> None:
        self._state.scalar_fields[:] = sorted(numbers)
        self._publish()

    def end_scalars(self, numbers: Iterable[int]) -> None:
        scalar = set(self._state.scalar_fields[:])
        if not scalar.isdisjoint(numbers):
            self.set_scalar(scalar.difference(numbers))

    def add(self, numbers: Iterable[int]) -> None:
        self._insert(self._state.array_fields, numbers)

    def add_nested(self, index_ids: Iterable[int]) -> None:
        self._insert(self._state.nested_indexes, index_ids)

    def _insert(self, stored: MutableSequence[int], numbers: Iterable[int]) -> None:
        for number in numbers:
            place = bisect_left(stored, number)
            if place == len(stored) or stored[place] != number:
                stored.insert(place, number)
                self._publish()

    def begin_survey(self, outline: Outline) -> None:
        """Begin the survey. Without a declared index it is done at once, because a later build notes its entries."""
        if self._state.survey == NOT_BEGUN:
            self._state.survey = UNDER_WAY if outline.ids else DONE
            self._publish()

    def begin_nesting_survey(self, outline: Outline) -> None:
        """Begin the survey of nested arrays, which reads all records again. The array fields stay known meanwhile."""
        if self._state.nesting_survey == NOT_BEGUN:
            self._state.nesting_survey = UNDER_WAY if outline.ids else DONE
            self._state.survey_position = b""
            self._publish()

    def advance_survey(self, step: SurveyStep) -> None:
        state = self._state
        is_expected = step.covers_nesting if state.nesting_survey == UNDER_WAY else state.survey == UNDER_WAY
        if not is_expected or step.start != state.survey_position:
            return
        self.add(step.array_fields)
        self.add_nested(step.nested_indexes)
        state.survey_position = step.next
        if not step.next:
            state.survey = DONE
            if state.nesting_survey == UNDER_WAY:
                state.nesting_survey = DONE
            self._publish()

    def forget_dropped(self, outline: Outline) -> None:
        stored = self._state.array_fields
        kept = [number for number in stored if number // FIELDS_MAX in outline.positions_by_id]
        nested = [each for each in self._state.nested_indexes if each in outline.positions_by_id]
        if len(kept) < len(stored) or len(nested) < len(self._state.nested_indexes):
            stored[:] = kept
            self._state.nested_indexes[:] = nested
            self._publish()
