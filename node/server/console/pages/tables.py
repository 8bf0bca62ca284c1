"""What the pages with a table of records have in common. templates/table.html shows it."""

from collections.abc import Iterable

from ringhold.core.language.values.paths import PATH_BYTES_MAX, why_other_notation
from ringhold.node.base.runtime.slices import with_pauses

from ...rest.problems import malformed
from ..record_table import COLUMNS_MAX, RecordTable, StoredRecord, plain_table, record_table
from ..visit import Visit

ROWS_MAX = 50


async def table_of(visit: Visit, records: Iterable[tuple[bytes, StoredRecord]]) -> RecordTable:
    """The table for a page. The form field `columns` has paths of fields; `stored` shows raw values instead."""
    if visit.text("stored"):
        return plain_table(records)
    names = [name for each in visit.text("columns").split(",") if (name := each.strip())]
    if len(names) > COLUMNS_MAX:
        raise malformed(f"a table has at most {COLUMNS_MAX} columns")
    for name in names:
        if len(name.encode(errors="replace")) > PATH_BYTES_MAX:
            raise malformed(f"the path of a column has at most {PATH_BYTES_MAX} bytes")
        if problem := why_other_notation(name):
            raise malformed(problem)
    return await with_pauses(record_table(records, names))


def query_fields_of(visit: Visit) -> dict[str, str]:
    """The form fields that define the query, without those for paging. They make the link to its first page."""
    return {name: text for name, text in visit.fields.items() if name not in ("page", "back", "done", "age", "count")}
