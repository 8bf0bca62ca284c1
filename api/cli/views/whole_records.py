"""Shows records on a terminal, where people read them: JSON is indented, and only a very long value is cut."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from ..._internal.documents.json_layout import indented, readable_json
from ..._internal.slicing import finished
from ...limits import KIB
from ..output import styled

if TYPE_CHECKING:
    from rich.text import Text

WHOLE_CHARACTERS_MIN = 16 * KIB
"""A value of this length is shown whole also on a small screen, which can be scrolled."""

TAB_COLUMNS = 4


def whole_text(content: bytes) -> str:
    r"""What `printable` would be without its limit.

    >>> whole_text(b"a b"), whole_text(b"\xff")
    ('a b', "b'\\xff'")
    """
    text = content.decode(errors="replace")
    return text if text.isprintable() and "\ufffd" not in text else repr(content)


def is_json(value: bytes) -> bool:
    return finished(readable_json(value)) is not None


def value_on_screen(value: bytes, columns: int, rows: int) -> "tuple[Text, bool]":
    """The lines of a value, and whether they are all. Of a very long one there is about half a screen."""
    from rich.text import Text

    if is_json(value):
        length = len(value.decode())
        parts = indented(value.decode())
    else:
        text = value.decode(errors="replace")
        text = whole_text(value) if "\ufffd" in text or "\0" in text else text
        length = len(text)
        parts = iter([text])
    is_whole = length <= max(WHOLE_CHARACTERS_MIN, columns * rows)
    shown = "".join(parts) if is_whole else beginning_of(parts, columns * rows // 2, rows // 2) + "…"
    return Text("\n").join(styled(line.expandtabs(TAB_COLUMNS)) for line in shown.split("\n")), is_whole


def beginning_of(parts: Iterator[str], characters_max: int, lines_max: int) -> str:
    text = ""
    for part in parts:
        text += part
        if len(text) > characters_max:
            break
    return "\n".join(text[:characters_max].split("\n")[: max(1, lines_max)])
