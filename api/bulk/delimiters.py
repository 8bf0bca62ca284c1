"""Decides which delimiter a CSV file has, if neither an option nor a `sep=` line gives it.

The first lines are split at each delimiter. The extension `.tsv` decides, or the names that the options require.
Otherwise exactly one delimiter must give a table of several columns, or none may divide the header or half of the rows.
This file is refused, because the wrong choice would store wrong records and report no bad line:

    Town;Area, km2
    Bonn;141,1

See docs/guide/import-and-export.md.
"""

from collections.abc import Sequence
from typing import NamedTuple

from ...core.text.listing import count_text
from .headers import has_required, name_count, width_of
from .layout import FileLayout
from .rows import RowError, quoted_names

COMMA = ","
TAB = "\t"
DELIMITERS = ",;\t|"


class Split(NamedTuple):
    """The first lines of a file, as one delimiter splits them.

    `header_line` is 0 if the `names` were given. A header or a row that is not valid CSV has no cells.
    """

    delimiter: str
    header_line: int
    names: Sequence[str]
    rows: Sequence[Sequence[str]]

    @property
    def is_table(self) -> bool:
        """Whether it has several columns that at least half of the rows fit. The other rows are bad lines."""
        width = width_of(self.names)
        fitting = sum(len(cells) >= width and not any(cells[width:]) for cells in self.rows)
        return len(self.names) > 1 and 2 * fitting >= len(self.rows)

    @property
    def occurs(self) -> bool:
        """Whether the delimiter divides any line."""
        return bool(self.header_line and len(self.names) > 1) or any(len(cells) > 1 for cells in self.rows)

    @property
    def is_one_column(self) -> bool:
        """Whether there is one name, and the delimiter divides so few rows that it is part of their text."""
        return len(self.names) == 1 and 2 * sum(len(cells) > 1 for cells in self.rows) < max(1, len(self.rows))


def choose_split(splits: Sequence[Split], layout: FileLayout, *, is_tsv: bool) -> Split:
    """The one of the `splits`, which are in the order of DELIMITERS, that the file has. Raises RowError."""
    required = [] if layout.columns else layout.required_columns
    named = [each for each in splits if has_required(each.names, required)]
    tabs = splits[DELIMITERS.index(TAB)]
    if is_tsv and (tabs.occurs or tabs in named):
        return tabs
    if not named:  # the import fails with any of them, and lists the fields of this one
        return max(splits, key=lambda each: name_count(each.names))
    if required and all(each.names == named[0].names for each in named):
        return named[0]
    absent = [each for each in named if not each.occurs]
    if absent and all(each.is_one_column or not each.occurs for each in named):
        return absent[0]
    tables = [each for each in named if each.is_table]
    # The header of a table is not a title. Otherwise `a;b` would be one above the three columns of `1,5;2,5`.
    tables = [each for each in tables if each.header_line == min(table.header_line for table in tables)]
    if len(tables) == 1:
        return tables[0]
    choices = " or ".join(map(choice_text, tables or [each for each in named if each.occurs]))
    if tables:
        raise RowError(f"the delimiter is ambiguous: add {choices}")
    width = (
        f"the {count_text(len(layout.columns), 'cell')} of --columns" if layout.columns else "the cells of the header"
    )
    single = "if the file has one column, give a --delimiter that does not occur in it"
    header = "" if layout.columns else "; if the header is another line, add --header-line"
    raise RowError(f"no delimiter gives a table whose rows have {width}: add {choices}{header}; {single}")


def choice_text(split: Split) -> str:
    option = "--delimiter tab" if split.delimiter == TAB else f"--delimiter '{split.delimiter}'"
    cells = split.names if split.header_line else max(split.rows, key=len)
    return f"{option} for {quoted_names(cells)}"
