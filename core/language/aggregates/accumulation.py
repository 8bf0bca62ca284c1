"""Computes a leader's partial result of an aggregate, group by group. See docs/internals/query-execution.md.

Records arrive in batches, and each field is handled for a whole batch (columns.py). A group is a *slot*: a number
under which every measure keeps its result. A value's *text* is its JSON. Generators yield their work (slicing.py).
"""

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from decimal import Decimal, localcontext
from functools import lru_cache
from itertools import compress, repeat
from typing import NamedTuple, TypeVar

from ringhold.api.errors import Reason, error_for, format_key
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregatePart

from ..indexes.conversions import Conversion
from ..indexes.text_times import offset_of
from ..slicing import Sliced
from .aggregations import AGGREGATIONS_CACHED_MAX, Aggregation, Field, Function, Measure, Period
from .columns import CELL_WORK, ColumnReader
from .extreme_times import Rivals
from .values import (
    EXACT,
    NUMBER,
    STORED_BYTES_MAX,
    TEXT,
    TYPE_NAMES,
    UTC_ZONE,
    VALUE_BYTES_MAX,
    Ranked,
    Unusable,
    key_text,
    limited,
    packed,
    read_value,
    value_text,
)

Reading = TypeVar("Reading")

VALUE_WORK = 1_024
VALUE_WORK_FACTOR = 64
"""The work of reading a value on its own: a fixed amount, and an amount for each of its bytes."""

FRAME_BYTES = 16
"""What protobuf adds to a group or a value, with its count."""

PLAIN_BYTES_MAX = 56
"""The maximum size of a sum of plain numbers as JSON."""

RIVALS_BYTES_MAX = 2 * (36 + FRAME_BYTES)
"""What the two rivals of a time add to a part (extreme_times.py)."""

KNOWN_KEYS_BYTES_MAX = 256 * 1_024
"""The size of each `GroupField`'s cache of keys. A full cache is cleared."""

_PLAIN = rb"-?[0-9]{1,18}+(?:\.[0-9]{1,24}+)?+"
_INTEGERS = re.compile(rb"(?:-?[0-9]{1,18}+,)*+")
_NUMBERS = re.compile(rb"(?:%b,)*+" % _PLAIN)
_NUMBERS_OR_THEIR_STRINGS = re.compile(rb'(?:(?:"%b"|%b),)*+' % (_PLAIN, _PLAIN))
_TIMES_IN_UTC = re.compile(
    rb'(?:"[0-9-]{10}[T ](?:[01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9](?:\.[0-9]{1,9})?+(?:Z|\+00:00)",)*+'
)
_DAY_CUT = len(b'"2026-01-31'), b'"'
_CLOCK_CUTS = {
    Period.HOUR: (len(b'"2026-01-31T12'), b':00:00Z"'),
    Period.MINUTE: (len(b'"2026-01-31T12:00'), b':00Z"'),
}
"""How much of a time in UTC decides its period, and what makes a value of that part."""
_NO_VALUE = frozenset((b"", b"null"))


class Column(NamedTuple):
    """The non-null values of one field in a batch: their JSON `texts`, and the position and slot of each record.

    `numbers` has them all if they are plain numbers, which need no further check.
    """

    texts: Sequence[bytes]
    positions: Sequence[int]
    slots: Sequence[int]
    numbers: Sequence[int | Decimal] | None


class Batch:
    """The records that are being added. `key_of` gives the key at a position."""

    def __init__(self, key_of: Callable[[int], bytes], *, skip_invalid: bool) -> None:
        self._key_of = key_of
        self._skip_invalid = skip_invalid
        self.skipped: set[int] = set()

    def refuse(self, position: int, problem: str) -> None:
        """Skips a record's unusable value if that is allowed, and otherwise raises RECORD_NOT_AGGREGATABLE."""
        if self._skip_invalid:
            self.skipped.add(position)
            return
        key = self._key_of(position)
        message = f"record {format_key(key)}: {problem}. To leave such values out, use a filter or skip_invalid"
        raise error_for(Reason.RECORD_NOT_AGGREGATABLE, message, {"key": key.hex()})

    def read_each(
        self, texts: Sequence[bytes], positions: Sequence[int], field: Field, read: Callable[[bytes, Field], Reading]
    ) -> Sliced[list[Reading | None]]:
        """Applies `read` to each value. The result has None for each value that was skipped."""
        readings: list[Reading | None] = []
        for text, position in zip(texts, positions, strict=True):
            try:
                readings.append(read(text, field))
            except Unusable as error:
                self.refuse(position, f"the field {field.stored.path!r} {error}")
                readings.append(None)
            yield VALUE_WORK + VALUE_WORK_FACTOR * min(len(text), STORED_BYTES_MAX)
        return readings


class GroupField:
    """Converts the values of one `group_by` field to parts of group keys. It caches them, because most repeat."""

    def __init__(self, field: Field) -> None:
        self.field = field
        self._known: dict[bytes, str] = {}
        self._known_bytes = KNOWN_KEYS_BYTES_MAX  # counts as full, so that the first call initializes it

    def keys(self, texts: list[bytes], batch: Batch) -> Sliced[list[str]]:
        if self._known_bytes >= KNOWN_KEYS_BYTES_MAX:
            self._known = dict.fromkeys(_NO_VALUE, "null")
            self._known_bytes = 0
        period, is_utc = self.field.period, self.field.stored.zone in (None, UTC_ZONE)
        if period and is_utc and _TIMES_IN_UTC.fullmatch(b",".join(texts) + b","):  # times rarely repeat, periods do
            length, ending = _CLOCK_CUTS.get(period, _DAY_CUT)
            texts = [text[:length] + ending for text in texts]
        known = self._known
        yield CELL_WORK * len(texts)
        if unknown := set(texts).difference(known):
            for position, text in enumerate(texts):
                if text in unknown and text not in known:
                    (key,) = yield from batch.read_each([text], [position], self.field, _read_key)
                    if key is not None:
                        known[text] = key
                        self._known_bytes += len(text) + len(key) + 128  # plus the overhead of an entry
        return list(map(known.get, texts, repeat("null")))


def _read_key(text: bytes, field: Field) -> str:
    return limited(key_text(read_value(text, field)))


class Counts:
    """Counts the values of each slot, as the base of all measures. `width` bounds the bytes of a slot's `text`."""

    def __init__(self, measure: Measure) -> None:
        self.measure = measure
        self.counts: Counter[int] = Counter()
        self.width = PLAIN_BYTES_MAX
        self.rivals: dict[int, Rivals] = {}

    def add(self, column: Column, _batch: Batch) -> Sliced[None]:
        self.counts.update(column.slots)
        yield CELL_WORK * len(column.slots)

    def text(self, _slot: int) -> str:
        return "null"


class Sums(Counts):
    def __init__(self, measure: Measure) -> None:
        super().__init__(measure)
        self._sums: defaultdict[int, int | Decimal] = defaultdict(int)

    def add(self, column: Column, batch: Batch) -> Sliced[None]:
        slots = column.slots
        numbers = column.numbers
        if numbers is None:
            read = yield from batch.read_each(column.texts, column.positions, self.measure.field, self._read)
            slots = [slot for slot, each in zip(slots, read, strict=True) if each is not None]
            numbers = [each for each in read if each is not None]
        sums = self._sums
        with localcontext(EXACT):
            for slot, number in zip(slots, numbers, strict=True):
                sums[slot] += number
        self.counts.update(slots)
        yield 2 * CELL_WORK * len(slots)

    def _read(self, text: bytes, field: Field) -> int | Decimal:
        rank, number = read_value(text, field)
        if rank != NUMBER:
            advice = f"; if it spells one, write {field.stored.path}:number" if rank == TEXT else ""
            raise Unusable(f"is {TYPE_NAMES[rank]}, not a number{advice}")
        # The digits before the point may come from one number, and those after it from another.
        self.width = max(self.width, PLAIN_BYTES_MAX + 2 * len(value_text((rank, number))))
        assert isinstance(number, int | Decimal)
        return number

    def text(self, slot: int) -> str:
        return value_text((NUMBER, self._sums[slot])) if slot in self._sums else "null"


class Extremes(Counts):
    """The minimum or the maximum of each slot."""

    def __init__(self, measure: Measure) -> None:
        super().__init__(measure)
        self._best: dict[int, Ranked] = {}

    def add(self, column: Column, batch: Batch) -> Sliced[None]:
        slots = column.slots
        values: Sequence[Ranked]
        if column.numbers is None:
            read = yield from batch.read_each(column.texts, column.positions, self.measure.field, self._read)
            slots = list(compress(slots, read))
            values = list(filter(None, read))
        else:
            values = list(zip(repeat(NUMBER), column.numbers))
        best = self._best
        is_minimum = self.measure.function is Function.MIN
        for slot, value in zip(slots, values, strict=True):
            if slot not in best or (value < best[slot] if is_minimum else value > best[slot]):
                best[slot] = value
        self.counts.update(slots)
        yield 2 * CELL_WORK * len(slots)
        if column.numbers is None and self.measure.reads_times:
            for slot, (rank, text) in zip(slots, values, strict=True):
                if rank == TEXT and offset_of(text) is not None:
                    (self.rivals.get(slot) or self.rivals.setdefault(slot, Rivals(self.measure))).offer(text)
                    yield VALUE_WORK

    def _read(self, text: bytes, field: Field) -> Ranked:
        value = packed(read_value(text, field))
        self.width = max(self.width, len(limited(value_text(value)).encode()))
        return value

    def text(self, slot: int) -> str:
        return value_text(self._best[slot]) if slot in self._best else "null"


ACCUMULATORS = {Function.COUNT: Counts, Function.SUM: Sums, Function.MIN: Extremes, Function.MAX: Extremes}


class Accumulation:
    """The aggregate of the records that were added so far. After an error it must not be used.

    >>> from ringhold.core.language.slicing import finished
    >>> accumulation = Accumulation(Aggregation((), (Measure(Function.SUM, Field.parse("total:number")),)))
    >>> finished(accumulation.add([b'{"total": "19.90"}', b'{"total": 0.1}', b"{}"], lambda _: b"key"))
    >>> [(each.count, each.counts, each.values) for each in finished(accumulation.part()).groups]
    [(3, [2], ['20.00'])]
    """

    def __init__(self, aggregation: Aggregation) -> None:
        self._aggregation = aggregation
        self._reader = _reader_of(aggregation)
        self._group_fields = [GroupField(each) for each in aggregation.group_by]
        self._accumulators = {each: ACCUMULATORS[each.function](each) for each in aggregation.measures}
        self._by_field: dict[Field, list[Counts]] = {}
        for measure, accumulator in self._accumulators.items():
            self._by_field.setdefault(measure.field, []).append(accumulator)
        self._slots: dict[tuple[str, ...], int] = {}
        self._counts: Counter[int] = Counter()
        self._key_bytes = 0
        self._skipped = 0

    @property
    def size(self) -> int:
        """An upper bound for the size of `part`."""
        accumulators = map(self._accumulators.__getitem__, self._aggregation.measures)
        widths = [each.width + FRAME_BYTES + RIVALS_BYTES_MAX * bool(each.rivals) for each in accumulators]
        return self._key_bytes + len(self._slots) * (FRAME_BYTES + sum(widths))

    @property
    def record_bytes_max(self) -> int:
        """The most that one record can add to `part`."""
        values = len(self._aggregation.group_by) + len(self._aggregation.measures)
        return FRAME_BYTES + values * (VALUE_BYTES_MAX + FRAME_BYTES)

    def add(self, values: Sequence[bytes], key_of: Callable[[int], bytes]) -> Sliced[None]:
        """Adds the values of some records. Raises RECORD_NOT_AGGREGATABLE, with the key that `key_of` gives."""
        if not values:
            return
        if self._reader is None:  # only the records are counted, whatever their values
            self._count([()] * len(values))
            return
        batch = Batch(key_of, skip_invalid=self._aggregation.skip_invalid)
        objects = yield from self._reader.objects(values)
        for position, problem in objects.problems:
            batch.refuse(position, f"the value {problem}")
        keys = []
        for each in self._group_fields:
            texts = yield from self._reader.column(objects, each.field.stored)
            keys.append((yield from each.keys(texts, batch)))
        slots = self._count(list(zip(*keys, strict=True)) if keys else [()] * len(values))
        for field, accumulators in self._by_field.items():
            texts = yield from self._reader.column(objects, field.stored)
            column = _column_of(texts, slots, field)
            for accumulator in accumulators:
                yield from accumulator.add(column, batch)
        self._skipped += len(batch.skipped)

    def count_others(self, *, records: int, values: int) -> None:
        """Counts records that change no minimum or maximum. `values` of them have the only field, and none a group."""
        if records:
            (slot,) = self._count([()])
            self._counts[slot] += records - 1
            for accumulator in self._accumulators.values():
                accumulator.counts[slot] += values

    def _count(self, keys: Sequence[tuple[str, ...]]) -> list[int]:
        """Counts a record for each key, and returns their slots."""
        try:
            slots = list(map(self._slots.__getitem__, keys))
        except KeyError:
            for key in keys:
                if key not in self._slots:
                    self._slots[key] = len(self._slots)
                    self._key_bytes += sum(len(text.encode()) + FRAME_BYTES for text in key)
            slots = list(map(self._slots.__getitem__, keys))
        self._counts.update(slots)
        return slots

    def part(self) -> Sliced[AggregatePart]:
        part = AggregatePart(skipped=self._skipped)
        accumulators = [self._accumulators[each] for each in self._aggregation.measures]
        for key, slot in self._slots.items():
            counts = [each.counts[slot] for each in accumulators]
            values = [each.text(slot) for each in accumulators]
            group = part.groups.add(key=key, count=self._counts[slot], counts=counts, values=values)
            for place, accumulator in enumerate(accumulators):
                for time in accumulator.rivals.get(slot, ()):
                    if f'"{time}"' != values[place]:
                        group.rivals.add(measure=place, time=time)
            yield VALUE_WORK + VALUE_WORK_FACTOR * sum(map(len, values))
        return part


@lru_cache(maxsize=AGGREGATIONS_CACHED_MAX)
def _reader_of(aggregation: Aggregation) -> ColumnReader | None:
    fields = [*aggregation.group_by, *(each.field for each in aggregation.measures)]
    return ColumnReader([each.stored for each in fields]) if fields else None


def _column_of(texts: Sequence[bytes], slots: Sequence[int], field: Field) -> Column:
    positions: Sequence[int] = range(len(texts))
    if not all(texts) or b"null" in texts:
        positions = [position for position, text in enumerate(texts) if text not in _NO_VALUE]
        texts = [texts[position] for position in positions]
        slots = [slots[position] for position in positions]
    return Column(texts, positions, slots, _plain_numbers(texts, field.stored.conversion))


def _plain_numbers(texts: Sequence[bytes], conversion: Conversion | None) -> Sequence[int | Decimal] | None:
    """Parses all values if they are numbers of a usual size without an exponent. Otherwise returns None."""
    if conversion not in (None, Conversion.NUMBER):
        return None
    joined = b",".join(texts) + b","
    if _INTEGERS.fullmatch(joined):
        return list(map(int, texts))
    if (_NUMBERS_OR_THEIR_STRINGS if conversion else _NUMBERS).fullmatch(joined):
        return list(map(Decimal, joined[:-1].replace(b'"', b"").decode().split(",")))
    return None
