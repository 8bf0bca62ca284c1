"""Decodes the fields of a form or a query (application/x-www-form-urlencoded), in slices and within limits."""

from ringhold.api.errors import Reason
from ringhold.api.limits import KIB, Limits, too_large
from ringhold.core.language.slicing import per_slice

from ...base.runtime.slices import Slice
from ..rest.problems import malformed
from ..rest.values import raw_bytes, unescape
from .value_display import INDENTED_CHARACTERS_MAX

FIELDS_MAX = 24
LONG_FIELDS = ("value", "earlier_entries")
FIELD_BYTES_MAX = 17 * KIB
"""The limit of every field but LONG_FIELDS. It is enough for a key of 4 KiB in which each byte has an escape."""
SMALL_FORM_BYTES_MAX = 64 * KIB
ESCAPED_BYTE_WORK = 4


def record_form_bytes_max(limits: Limits) -> int:
    """The size limit of the form that edits a record. Line ends arrive as `%0D%0A`, and the value may be indented."""
    return 6 * (limits.value_bytes_max + INDENTED_CHARACTERS_MAX) + SMALL_FORM_BYTES_MAX


async def decode_form(encoded: bytes) -> dict[str, str]:
    """The fields of a form, by name. Raises InvalidRequest."""
    items = encoded.split(b"&", FIELDS_MAX)
    if len(items) > FIELDS_MAX:
        raise malformed(f"a form has at most {FIELDS_MAX} fields")
    fields: dict[str, str] = {}
    slice_ = Slice()
    for item in filter(None, items):
        encoded_name, _, encoded_text = item.partition(b"=")
        name, text = await decode_text(encoded_name, slice_), await decode_text(encoded_text, slice_)
        if name in fields:
            raise malformed(f"the field {name[:50]!r} is given twice")
        if name not in LONG_FIELDS and len(text) > FIELD_BYTES_MAX:
            raise too_large(Reason.MESSAGE_TOO_LARGE, f"the field {name[:50]!r}", len(text), FIELD_BYTES_MAX)
        fields[name] = text
    return fields


async def decode_text(encoded: bytes, slice_: Slice) -> str:
    decoded, start = bytearray(), 0
    while start < len(encoded):
        end = start + per_slice(ESCAPED_BYTE_WORK)
        if (split_escape := encoded.find(b"%", end - 2, end)) >= 0:  # never cut within a %XX
            end = split_escape
        decoded += raw_bytes(unescape(encoded[start:end].replace(b"+", b" ").decode(errors="surrogateescape")))
        if slice_.spend((min(end, len(encoded)) - start) * ESCAPED_BYTE_WORK):
            await slice_.pause()
        start = end
    try:
        return decoded.decode()
    except UnicodeDecodeError as error:
        raise malformed("a field has bytes that are not UTF-8") from error
