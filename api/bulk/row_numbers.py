"""The keys of a table that has no key column: the prefix, and the number of each row.

Another file would get the same keys, and its rows could fill the gaps between those of this one or follow them. So such
an import stops at the first sign of another file, where one with keys would only skip a row.
"""

import re
from collections.abc import Iterable, Iterator

from ..client import Client, Record
from ..errors import format_key
from ..limits import MIB
from .export_pages import page_size_of
from .rows import BadRow, NewRecord, RowError, overwrite_advice

DIGITS = 12
"""Leading zeros give the keys the order of the rows."""

WAITING_BYTES_MAX = 64 * MIB
ROW_BYTES = 512
"""What a waiting row needs beside its key and its value."""

REMEDY = "give this file a --prefix of its own, or first delete the records of the earlier import"

_NUMBER = re.compile(rb"[0-9]{%d}" % DIGITS)


def numbered_key(number: int) -> bytes:
    """The key of a row, without its prefix.

    >>> numbered_key(7)
    b'000000000007'
    """
    return b"%0*d" % (DIGITS, number)


def sparing_others(
    client: Client, prefix: bytes, rows: Iterable[NewRecord | BadRow], *, is_resumed: bool, overwrite: bool
) -> Iterator[NewRecord | BadRow]:
    """Yield the rows up to the first that would replace another record. Raises RowError there, and RingholdError.

    If records with higher numbers exist, rows are held back until one of those records has turned out to come from this
    file, or with `overwrite` has the number of a row.
    """
    is_own = is_resumed  # whether the stored records are known to come from this file
    waiting: list[NewRecord | BadRow] = []
    waiting_bytes = 0
    higher_key: bytes | None = None
    for row, present in _beside_stored(client, prefix, rows):
        if isinstance(row, NewRecord) and present is not None and present.key == row.key:
            if present.value != row.value and not overwrite:
                problem = f"line {row.line} would replace the record {format_key(row.key)}, which has another value"
                raise RowError(f"{problem}: {REMEDY}; {overwrite_advice()}")
            is_own = True
        elif isinstance(row, NewRecord) and present is not None and _NUMBER.fullmatch(present.key, len(prefix)):
            higher_key = higher_key or present.key
        waiting.append(row)
        if is_own or higher_key is None:
            yield from waiting
            waiting.clear()
        elif (waiting_bytes := waiting_bytes + ROW_BYTES + getattr(row, "size", 0)) > WAITING_BYTES_MAX:
            break
    if waiting and higher_key is not None:
        raise RowError(f"the record {format_key(higher_key)} may be a row of another file: {REMEDY}")


def _beside_stored(
    client: Client, prefix: bytes, rows: Iterable[NewRecord | BadRow]
) -> Iterator[tuple[NewRecord | BadRow, Record | None]]:
    """Each row with the first stored record from its key on."""
    stored: Iterator[Record] | None = None
    present: Record | None = None
    for row in rows:
        if isinstance(row, NewRecord):
            if stored is None:
                end = prefix + numbered_key(10**DIGITS - 1) + b"\0"
                stored = iter(client.scan(start=row.key, end=end, page_size=page_size_of(client, row.key, 1)))
                present = next(stored, None)
            while present is not None and present.key < row.key:
                present = next(stored, None)
        yield row, present
