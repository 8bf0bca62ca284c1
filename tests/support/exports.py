"""Writes and reads the files of exports in memory."""

from collections.abc import Sequence
from io import BytesIO

from ringhold import Record
from ringhold.node.cli.bulk.formats import Format
from ringhold.node.cli.bulk.reading import FileLayout, records_of
from ringhold.node.cli.bulk.rows import BadRow, NewRecord
from ringhold.node.cli.bulk.unloading import encoding_of, write_stream


def exported(records: Sequence[Record], form: Format) -> bytes:
    """The content of an export."""
    write_stream([list(records)], encoding_of(form, ""), file := BytesIO())
    return file.getvalue()


def imported(content: bytes, layout: FileLayout) -> list[NewRecord | BadRow]:
    """What an import reads. Raises RowError."""
    return list(records_of(BytesIO(content), layout))


def assert_read_back(records: Sequence[Record], form: Format) -> None:
    """An import reads exactly what an export has written."""
    found = imported(exported(records, form), FileLayout(form))
    assert [
        each if isinstance(each, BadRow) else (each.key, each.value, each.indexes, each.ttl_s) for each in found
    ] == [(each.key, each.value, each.indexes, each.ttl_s) for each in records]
