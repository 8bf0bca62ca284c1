"""The keys of a table that has no key column: the prefix, and the number of each row.

Another file would get the same keys. So such an import replaces a record only by a row with the same value, which is
what it finds when it is repeated or resumed.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from ..client import Client, Record
from ..errors import format_key
from .export_pages import page_size_of
from .rows import BadRow, NewRecord, RowError

DIGITS = 12
"""Leading zeros give the keys the order of the rows."""


def numbered_key(number: int) -> bytes:
    """Without its prefix.

    >>> numbered_key(7)
    b'000000000007'
    """
    return b"%0*d" % (DIGITS, number)


def sparing_others(client: Client, prefix: bytes, rows: Iterable[NewRecord | BadRow]) -> Iterator[NewRecord | BadRow]:
    """The same rows, up to the first that would replace another record. Raises RowError there, and RingholdError.

    A row whose key is free is stored only if it still is, because another import may be running.
    """
    stored: Iterator[Record] | None = None
    present: Record | None = None
    for row in rows:
        if isinstance(row, BadRow):
            yield row
            continue
        if stored is None:
            end = prefix + numbered_key(10**DIGITS - 1) + b"\0"
            stored = iter(client.scan(start=row.key, end=end, page_size=page_size_of(client, row.key, 1)))
            present = next(stored, None)
        while present is not None and present.key < row.key:
            present = next(stored, None)
        if present is None or present.key != row.key:
            yield replace(row, if_absent=True)
        elif present.value == row.value:
            yield row
        else:
            raise RowError(
                f"line {row.line} would replace the record {format_key(row.key)}, which has another value: give this "
                "file a --prefix of its own, or first delete the records of the earlier import"
            )
