"""The text of a filter, and after the first line feed the value of a record."""

from contextlib import suppress

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.documents.json_texts import PIECE_BYTES
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.filters.patterns import PatternTooCostly


def check(data: bytes) -> None:
    """A filter is refused, or has one answer: also by its canonical text, and for a record that is read in pieces."""
    text, _, value = data.partition(b"\n")
    try:
        parsed = parse_filter(text.decode(errors="surrogateescape"))
    except InvalidRequest:
        return
    again = parse_filter(parsed.text)
    assert (again.text, again.root) == (parsed.text, parsed.root)
    with suppress(PatternTooCostly):
        assert parsed.matches(value) == again.matches(value + b" " * PIECE_BYTES)
