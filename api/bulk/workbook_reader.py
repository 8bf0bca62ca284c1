"""Opens a workbook with openpyxl, and corrects where that departs from the format (ECMA-376, part 1)."""

import re
import warnings
from typing import Any, BinaryIO

from openpyxl.cell.text import Text
from openpyxl.reader.excel import ExcelReader
from openpyxl.xml.constants import SHARED_STRINGS, SHEET_MAIN_NS
from openpyxl.xml.functions import iterparse

LOCAL_TIME_FORMATS = frozenset({*range(27, 37), *range(50, 59), *range(71, 82)})
"""The built-in dates and times of Chinese, Japanese, Korean and Thai. A file has only their numbers (18.8.30)."""

THAI_DURATION_FORMAT = 79

ESCAPE = re.compile(r"_x((?i:D[89AB][0-9A-F]{2}))__x((?i:D[C-F][0-9A-F]{2}))_|_x((?i:(?!D[89A-F])[0-9A-F]{4}))_")
"""A character as its UTF-16 units (22.9.2.19). Half of a pair is no character, and stays as it is written."""


class WorkbookReader(ExcelReader):  # type: ignore[misc]
    def read_strings(self) -> None:
        """Keep the strings as they are written. openpyxl deletes every `x005F_`, after which no decoding is right."""
        if (part := self.package.find(SHARED_STRINGS)) is None:
            return
        with self.archive.open(part.PartName[1:]) as source:
            for _, node in iterparse(source):
                if node.tag == f"{{{SHEET_MAIN_NS}}}si":
                    self.shared_strings.append(Text.from_tree(node).content)
                    node.clear()


def open_workbook(source: BinaryIO, *, results: bool) -> Any:
    """The workbook with the `results` of its formulas, or with the formulas. Its strings need `unescaped`."""
    with warnings.catch_warnings(action="ignore"):  # of styles and extensions that openpyxl could not write
        reader = WorkbookReader(source, read_only=True, data_only=results, keep_links=False)
        reader.read()
    book = reader.wb
    formats = dict(enumerate(style.numFmtId for style in book._cell_styles))  # noqa: SLF001
    book._date_formats = {*book._date_formats, *(at for at in formats if formats[at] in LOCAL_TIME_FORMATS)}  # noqa: SLF001
    durations = (at for at in formats if formats[at] == THAI_DURATION_FORMAT)
    book._timedelta_formats = {*book._timedelta_formats, *durations}  # noqa: SLF001
    return book


def unescaped(text: str) -> str:
    r"""The text that a spreadsheet shows.

    >>> unescaped("a_x000D_b"), unescaped("a_x005F_x000D_b")
    ('a\rb', 'a_x000D_b')
    """
    if "_x" not in text:
        return text
    return ESCAPE.sub(lambda units: bytes.fromhex("".join(units.groups(""))).decode("utf-16-be"), text)
