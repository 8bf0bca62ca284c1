"""Finds the records that have the minimum and the maximum of an indexed field, by reading only index entries.

An index orders the types differently from an aggregate. So this keeps the *ends* of each type: the record with its
smallest value, and that with its largest. The aggregate then reads only these few records, which also have the spelling
of the value. Of equal values it keeps the one that reading all records would meet first.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from operator import itemgetter
from typing import NamedTuple, TypeAlias

from msgspec.structs import replace

from ringhold.core.language.indexes.index_values import INVERTED_BYTES, TYPED_START, ascending_value, split_fields
from ringhold.core.language.indexes.text_times import are_spelled_alike, may_have_time, offset_of, respelled
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.hash_tags import has_hash_tag

from ..statemachine.query_spec import MeasuredIndex, PageLimits, QuerySpec, RecordTest, Source
from ..storage.engine import EngineView
from ..storage.keyspace import END, PREFIX_BYTES, leading_fields, split_pair
from .pair_counts import GroupCount, Matching, Tested, count_in_slices
from .queries import RowsDamaged

ENTRIES_PER_RECORD = 8
"""This many index entries are read in the time of one record."""

SPARE_ENTRIES = 64
"""So few entries of other keys are worth reading in any case."""

DECODED_ENTRY_WORK = 1_024

NULL_TYPE, TEXT_TYPE = -1, 0
"""The types without a tag (index_values.py)."""
TIME_TYPES = {False: -2, True: -3}
"""By whether it has an offset, the further type of a string that is a time. Its ends are rivals (extreme_times.py)."""

Order: TypeAlias = tuple[str, bytes]
"""Orders values of one type as an aggregate does: a time as `respelled`, and the encoded value."""


class End(NamedTuple):
    """A record with a value. Ordered like this, the first of equal values is the first to be aggregated."""

    order: Order
    turn: int
    key: bytes
    group: int


class IndexEnds:
    """The ends in the groups that were added since the last `take`. `examined` counts all entries and keys read."""

    def __init__(self, *, view: EngineView, spec: QuerySpec, index: MeasuredIndex) -> None:
        assert spec.result.aggregate is not None
        self._view = view
        self._planned = spec
        self._aggregate = spec.result.aggregate
        self._index = index
        self._skip = index.source.pair_offset()
        self._ends: dict[tuple[int, bool], End] = {}  # by type, and whether it is the largest
        self._turn = self._records = self._values = 0
        self.examined = 0

    def add_group(self, group: int) -> Sliced[bool]:
        """Add all matches of a group that has no expired rows. False if its records are the better way to them.

        A page can't end within the group, because the next one continues in the order of keys. So the entries may take
        as long as a page of records. If the index also has other keys, they may take as long as the plan's records.
        """
        index, entries_max = self._index, ENTRIES_PER_RECORD * self._planned.limits.matches_max
        planned = None
        if index.omits_nulls or index.has_other_keys:
            planned, read = yield from self._count(group, self._planned.source, self._with_tag, entries_max)
            if planned.last:
                return False
            entries_max = min(entries_max, read + ENTRIES_PER_RECORD * planned.pairs + SPARE_ENTRIES)
        before = dict(self._ends), self._values
        self._turn += 1
        counted, _ = yield from self._count(group, index.source, self._add_entries, entries_max)
        if counted.last:
            self._ends, self._values = before
            return False
        self._records += (planned if planned is not None and index.omits_nulls else counted).pairs
        return True

    def take(self) -> tuple[list[tuple[int, bytes]], int, int]:
        """Return and forget the group and the key of each end, and how many other records and values there are."""
        ends = sorted({(each.turn, each.group, each.key) for each in self._ends.values()})
        others = self._records - len(ends), self._values - len(ends)
        self._ends, self._records, self._values = {}, 0, 0
        return [(group, key) for _, group, key in ends], *others

    def _count(self, group: int, source: Source, matching: Matching, pairs_max: int) -> Sliced[tuple[GroupCount, int]]:
        """Count the pairs of the aggregate's keys in a source. Also returns how many were read."""
        test = RecordTest()
        if source.index and self._index.has_other_keys:
            test = RecordTest(key_prefixes=(self._aggregate.prefix,), hash_tag=self._aggregate.hash_tag)
        spec = QuerySpec(replace(source, descending=False), PageLimits(matches_max=pairs_max, bytes_max=1), test)
        (count,), read = yield from count_in_slices(self._view, [group], spec, matching=matching)
        self.examined += read
        return count, read

    def _with_tag(self, _group: int, keys: list[bytes], _tested_bytes: int) -> Sliced[Tested]:
        """A `Matching` for the plan's source. A count itself tests the hash tag only in an index."""
        yield from ()
        if self._planned.source.index or not (tag := self._aggregate.hash_tag):
            return keys, keys, 0
        return keys, [each for each in keys if has_hash_tag(each[PREFIX_BYTES:], tag)], 0

    def _add_entries(self, group: int, keys: list[bytes], _tested_bytes: int) -> Sliced[Tested]:
        """A `Matching` that notes the ends of a chunk. Its entries are from one range, and so ordered by the field."""
        start = 0
        while start < len(keys):
            end, kind = len(keys), _type_of(self._value_in(group, keys[start]))
            if _type_of(self._value_in(group, keys[-1])) != kind:
                end = bisect_left(keys, True, start, key=lambda each: _type_of(self._value_in(group, each)) != kind)
            if kind != NULL_TYPE:
                self._values += end - start
                of_type = keys[start:end]
                for each, found in (yield from self._outermost(group, of_type, kind)).items():
                    for order, position in min(found), max(found):
                        self._offer(each, order, of_type, position, group)
            start = end
        return keys, keys, 0

    def _outermost(self, group: int, keys: Sequence[bytes], kind: int) -> Sliced[dict[int, list[tuple[Order, int]]]]:
        """By type, values and their positions among entries of one type. They include the smallest and the largest."""
        reads_times = kind == TEXT_TYPE and self._index.reads_times
        found = defaultdict(list)
        for position in range(len(keys)) if reads_times and self._mixes_times(keys) else (0, len(keys) - 1):
            value = self._value_in(group, keys[position]) or b""
            found[kind].append((("", value), position))
            if reads_times and (offset := offset_of(text := value.decode(errors="surrogatepass"))) is not None:
                found[TIME_TYPES[bool(offset)]].append(((respelled(text), value), position))
            yield DECODED_ENTRY_WORK
        return found

    def _mixes_times(self, keys: Sequence[bytes]) -> bool:
        """Whether entries may have times in several spellings, which the index orders as text."""
        table = INVERTED_BYTES if self._index.is_descending else None
        if not may_have_time(b"".join(keys).translate(table)):
            return False
        place = self._index.place
        start = self._skip + (len(leading_fields(keys[0][self._skip :], place)) if place else 0)
        fields = list(map(itemgetter(slice(start, len(self._through_field(keys[0])))), keys))
        return not are_spelled_alike([each.translate(table) for each in fields] if table else fields)

    def _offer(self, kind: int, order: Order, keys: Sequence[bytes], position: int, group: int) -> None:
        """Let the value at a position replace the ends that it is beyond."""
        for is_largest in (False, True):
            known = self._ends.get((kind, is_largest))
            if known is None or known.order == order or (order > known.order) == is_largest:
                end = End(order, self._turn, self._first_key(keys, position), group)
                self._ends[kind, is_largest] = min(known, end) if known and known.order == order else end

    def _first_key(self, keys: Sequence[bytes], position: int) -> bytes:
        """The smallest key among the entries of a chunk that have the same value as the one at a position."""
        head = self._through_field(keys[position])
        first = bisect_left(keys, head)
        is_in_key_order = self._index.place + 1 == self._index.fields
        equal = keys[first : first + 1 if is_in_key_order else bisect_left(keys, prefix_end(head))]
        return min([each[self._skip :].partition(END)[2] for each in equal])

    def _through_field(self, stored: bytes) -> bytes:
        """A stored key up to the end of the measured field."""
        index, pair = self._index, stored[self._skip :]
        value = leading_fields(pair, index.place + 1) if index.fields > 1 else pair.partition(END)[0] + END
        return stored[: self._skip] + value

    def _value_in(self, group: int, stored: bytes) -> bytes | None:
        index = self._index
        try:
            whole, _ = split_pair(stored[self._skip :])
            value = split_fields(whole)[index.place] if index.fields > 1 else whole
        except (ValueError, IndexError) as error:
            raise RowsDamaged(group, f"an index entry can't be read: {error}") from error
        return ascending_value(value) if index.is_descending else value


def _type_of(value: bytes | None) -> int:
    if value is None:
        return NULL_TYPE
    return TEXT_TYPE if value < TYPED_START else value[0]
