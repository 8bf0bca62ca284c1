"""Converts the columns of a Parquet file to the values of JSON, in the same way at any depth.

Times are read as numbers, because pyarrow converts neither nanoseconds nor years outside of 1 to 9999.
"""

import struct
from collections.abc import Callable
from decimal import Decimal
from itertools import accumulate, pairwise
from math import isfinite, isnan
from typing import Any
from uuid import UUID

import pyarrow as pa
from pyarrow import types

from ...core.language.documents.json_forms import json_bytes
from .headers import column_names
from .iso_times import UTC_OFFSET, date_text, duration_text, time_text, timestamp_text
from .record_fields import ENCODER
from .rows import RowError, decimal_text

ITEMS_MAX = 4_000_000
"""The items of the lists in one column of one read. Each takes far more memory in Python than in Arrow."""

NS_PER_UNIT = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
MS_PER_DAY = 86_400_000
HALF_FLOAT = struct.Struct("e")
HALF_FLOAT_MAX = 65_504


def json_cells(array: Any) -> list[Any]:
    """The cells of an Arrow array. Decimals stay exact, and types that JSON lacks become text. Raises RowError.

    >>> json_cells(pa.array([[("a", 19.99)], None], pa.map_(pa.string(), pa.float32())))
    [{'a': 19.99}, None]
    """
    kind = array.type
    if len(array) > ITEMS_MAX:
        raise RowError(f"a list has too many items: more than {ITEMS_MAX:,}, including the following rows")
    if kind == pa.uuid():
        return converted(array.storage, lambda cell: str(UUID(bytes=cell)))
    if isinstance(kind, pa.BaseExtensionType):
        return converted(array.storage, bool) if kind == pa.bool8() else json_cells(array.storage)
    if types.is_dictionary(kind):
        return json_cells(array.dictionary_decode())
    if types.is_struct(kind):
        names = column_names([field.name for field in kind])
        fields = zip(*map(json_cells, array.flatten()), strict=True)
        return with_nulls(array, [dict(zip(names, each, strict=True)) for each in fields])
    if types.is_map(kind):
        entries, bounds = list_items(array)
        keys, values = map(json_cells, entries.flatten())
        pairs = [(member_name(key), values[at]) for at, key in enumerate(keys)]
        return with_nulls(array, [dict(pairs[start:end]) for start, end in pairwise(bounds)])
    if types.is_nested(kind):
        items, bounds = list_items(array)
        cells = json_cells(items)
        return with_nulls(array, [cells[start:end] for start, end in pairwise(bounds)])
    return temporal_cells(array) if types.is_temporal(kind) else scalar_cells(array)


def member_name(key: Any) -> str:
    if isinstance(key, Decimal):
        return decimal_text(key)
    return key if isinstance(key, str) else ENCODER.encode(key).decode()


def list_items(array: Any) -> tuple[Any, list[int]]:
    """The items of all lists or maps, and the positions in them at which one ends and the next begins."""
    if types.is_map(array.type):
        array = pa.ListArray.from_arrays(array.offsets, array.values)
    return array.flatten(), [0, *accumulate(length or 0 for length in array.value_lengths().to_pylist())]


def with_nulls(array: Any, cells: list[Any]) -> list[Any]:
    if not array.null_count:
        return cells
    return [cell if is_valid else None for cell, is_valid in zip(cells, array.is_valid().to_pylist(), strict=True)]


def converted(array: Any, convert: Callable[[Any], object]) -> list[Any]:
    return [None if cell is None else convert(cell) for cell in array.to_pylist()]


def temporal_cells(array: Any) -> list[Any]:
    kind = array.type
    numbers = array.view(pa.int32() if kind.bit_width == 32 else pa.int64())
    if types.is_date(kind):
        per_day = 1 if types.is_date32(kind) else MS_PER_DAY
        return converted(numbers, lambda number: date_text(number // per_day))
    unit = NS_PER_UNIT[kind.unit]
    if types.is_timestamp(kind):
        offset = "" if kind.tz is None else UTC_OFFSET  # with a zone, the file has the time in UTC
        return converted(numbers, lambda number: timestamp_text(number * unit) + offset)
    text_of = time_text if types.is_time(kind) else duration_text
    return converted(numbers, lambda number: text_of(number * unit))


def scalar_cells(array: Any) -> list[Any]:
    kind = array.type
    if types.is_float64(kind):
        return converted(array, without_nan)
    if types.is_float32(kind):  # Arrow writes the fewest digits that give the same float
        return converted(array.cast(pa.string()), lambda text: without_nan(float(text)))
    if types.is_float16(kind):
        return converted(array.cast(pa.float64()), half_float)
    if "binary" in str(kind):
        return converted(array, json_bytes)
    return array.to_pylist()  # type: ignore[no-any-return]


def without_nan(number: float) -> float | None:
    """NaN is how pandas and others write a missing number."""
    return None if isnan(number) else number


def has_infinity(cell: Any) -> bool:
    if isinstance(cell, float):
        return not isfinite(cell)
    return isinstance(cell, list | dict) and any(map(has_infinity, cell.values() if isinstance(cell, dict) else cell))


def half_float(number: float) -> float | None:
    """The number with the fewest digits that is the same in 16 bits."""
    if not isfinite(number):
        return without_nan(number)
    for digits in range(1, 6):
        short = float(f"{number:.{digits}g}")
        if abs(short) <= HALF_FLOAT_MAX and HALF_FLOAT.pack(short) == HALF_FLOAT.pack(number):
            return short
    return None


def int96_cells(coarse: Any, fine: Any) -> list[Any]:
    """The cells of a column that was read twice: with the INT96 times in it as microseconds, and as nanoseconds.

    Nanoseconds in 64 bits overflow outside of the years 1677 to 2262, where microseconds are still right.
    """
    if coarse.type == fine.type or (types.is_timestamp(fine.type) and fine.equals(coarse.cast(fine.type, safe=False))):
        return json_cells(coarse)
    return finer(json_cells(coarse), json_cells(fine))  # type: ignore[no-any-return]


def finer(coarse: Any, fine: Any) -> Any:
    if coarse == fine:
        return coarse
    if isinstance(coarse, list):
        return list(map(finer, coarse, fine))
    if isinstance(coarse, dict):
        return dict(map(finer, map(list, coarse.items()), map(list, fine.items())))
    return fine if coarse.partition("T")[0] == fine.partition("T")[0] else coarse  # another date is an overflow
