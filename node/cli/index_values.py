"""Shows index values that have a type, such as numbers and dates. See docs/protocols/index-values.md."""

from ...api.json_forms import typed_text
from .output import printable


def index_value_text(value: bytes) -> str:
    """An index value for a table.

    >>> index_value_text(bytes.fromhex("f9 c0 02 19 99")), index_value_text(b"Paris")
    ('19.99', 'Paris')
    """
    typed = typed_text(value)
    return printable(typed[1].encode() if typed else value)
