"""Prints the result of a command as a table, as JSON or as plain text. docs/reference/cli.md describes the formats."""

import json
import sys
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Any, TypeAlias

from ...core.language.documents.json_forms import json_bytes
from ...core.text.escaping import escaped, escaped_json
from .errors import UsageError, print_note

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
    from rich.table import Table
    from rich.text import Text

Json: TypeAlias = Mapping[str, Any]

PIPE_WIDTH = 240  # width of a table that is not written to a terminal
UNWRAPPED_WIDTH_MAX = 10_000  # width of a table that may be wider than the terminal
PRINTABLE_LENGTH_MAX = 160  # characters of a key or value in a table


class OutputFormat(StrEnum):
    """The value of `--output`."""

    TABLE = "table"
    JSON = "json"
    PLAIN = "plain"
    CSV = "csv"
    """Only a `CsvCommand` gets it."""


@dataclass(frozen=True, slots=True)
class OutputView:
    """The result of a command in each output format. Only the requested one is computed."""

    table: Callable[[], "RenderableType"]
    json: Callable[[], Json]
    plain: Callable[[], bytes]


def number_view(number: int, sentence: str, fields: Json) -> OutputView:
    """A result whose table is one sentence, and whose plain output is one number."""
    return OutputView(table=lambda: styled(sentence), json=lambda: fields, plain=lambda: b"%d\n" % number)


def show(form: OutputFormat, view: OutputView) -> None:
    match form:
        case OutputFormat.TABLE:
            show_table(view.table())
        case OutputFormat.JSON:
            write_stdout(json_line(view.json()))
        case OutputFormat.PLAIN:
            write_stdout(view.plain())


@dataclass(frozen=True, slots=True)
class Unwrapped:
    """Renders text or a table at its full width, so that no name is cut. A narrower terminal wraps the lines.

    If the terminal is too narrow and there is a `fallback`, that is rendered instead.
    """

    content: "RenderableType"
    fallback: "RenderableType | None" = None

    def __rich_console__(self, console: "Console", options: "ConsoleOptions") -> "RenderResult":
        from rich.measure import Measurement

        width = Measurement.get(console, options.update(width=UNWRAPPED_WIDTH_MAX), self.content).maximum
        if width > options.max_width and self.fallback is not None:
            yield Unwrapped(self.fallback)
        else:
            yield from console.render(self.content, options.update(width=max(width, options.max_width)))


@dataclass(frozen=True, slots=True)
class Trimmed:
    """Renders a table without the spaces that pad each line to the width of the longest."""

    content: "RenderableType"

    def __rich_console__(self, console: "Console", options: "ConsoleOptions") -> "RenderResult":
        from rich.text import Text

        for segments in console.render_lines(self.content, options, pad=False):
            line = Text.assemble(*((each.text, each.style or "") for each in segments))
            line.rstrip()
            yield line


def show_table(table: "RenderableType") -> None:
    console().print(table, crop=False)


def report_cut_table(shown: int, plural: str) -> None:
    """Tell a person that a table has more rows. Raises UsageError in a pipe or a file, which would take it for all."""
    message = f"the table has only the first {shown} {plural}; use -o plain or -o json for all"
    if not sys.stdout.isatty():
        raise UsageError(message)
    print_note(message)


def write_stdout(text: bytes) -> None:
    sys.stdout.buffer.write(text)


def console(*, stderr: bool = False) -> "Console":
    from rich.console import Console

    screen = Console(stderr=stderr)
    return screen if screen.is_terminal else Console(stderr=stderr, width=PIPE_WIDTH)


def json_line(answer: Json) -> bytes:
    """One line of JSON. Bytes become text if they are valid UTF-8, otherwise `{"base64": …}`.

    >>> json_line({"value": b"\\xff"})
    b'{"value": {"base64": "/w=="}}\\n'
    """
    return escaped_json(json.dumps(answer, ensure_ascii=False, default=json_bytes)).encode() + b"\n"


def tab_separated(rows: Iterable[Iterable[object]]) -> bytes:
    """One line per row, with tabs between the fields. Tabs, line ends and other controls in a field are escaped."""
    lines = ("\t".join([escaped(field if isinstance(field, bytes) else str(field)) for field in row]) for row in rows)
    return "".join([f"{line}\n" for line in lines]).encode()


def raw_value(value: bytes) -> bytes:
    """The bytes themselves for a file or a pipe. For a terminal, complete lines without controls other than tabs."""
    if not sys.stdout.isatty():
        return value
    return tab_separated(line.split(b"\t") for line in value.removesuffix(b"\n").split(b"\n"))


def printable(value: bytes) -> str:
    """Bytes for a table: text if they are printable UTF-8, otherwise a Python bytes literal. Long values are cut.

    >>> printable("Zürich".encode()), printable(b"\\x00\\xff")
    ('Zürich', "b'\\\\x00\\\\xff'")
    """
    text = readable_start(value)
    return text if len(text) <= PRINTABLE_LENGTH_MAX else f"{text[:PRINTABLE_LENGTH_MAX]}… ({len(value)} bytes)"


def is_cut(value: bytes) -> bool:
    """Whether `printable` leaves out a part."""
    return len(readable_start(value)) > PRINTABLE_LENGTH_MAX


def readable_start(value: bytes) -> str:
    """A value as text or as a bytes literal. It is longer than PRINTABLE_LENGTH_MAX unless it is complete."""
    text = value.decode(errors="replace")
    return text if text.isprintable() and "\ufffd" not in text else repr(value[:PRINTABLE_LENGTH_MAX])


def size_text(size: int) -> str:
    """A human-readable size.

    >>> size_text(999), size_text(1_536), size_text(5 * 1024**3)
    ('999 B', '1.5 KiB', '5.0 GiB')
    """
    amount = float(size)
    for unit in ("B", "KiB", "MiB", "GiB", "TiB"):
        if amount < 1024 or unit == "TiB":
            break
        amount /= 1024
    return f"{size} B" if unit == "B" else f"{amount:.1f} {unit}"


def styled(text: str, style: str = "") -> "Text":
    """Text for a table or a line. Markup in it has no effect, and controls are escaped."""
    from rich.text import Text

    return Text(escaped(text), style)


def stacked(*parts: "RenderableType") -> "RenderableType":
    from rich.console import Group

    return Group(*parts)


def borderless_table(*columns: str, figures: Iterable[str] = ()) -> "Table":
    """A table with `columns`, and after them `figures`, which are aligned to the right."""
    from rich.box import SIMPLE_HEAD
    from rich.table import Table

    table = Table(*columns, box=SIMPLE_HEAD, collapse_padding=True, pad_edge=False, show_edge=False)
    for column in figures:
        table.add_column(column, justify="right")
    return table


def field_table(fields: Iterable[tuple[str, str]]) -> "Table":
    from rich.table import Table

    table = Table.grid(padding=(0, 2))
    for name, value in fields:
        table.add_row(styled(name, "dim"), styled(value))
    return table
