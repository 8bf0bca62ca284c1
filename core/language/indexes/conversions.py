"""Converts the string in an indexed field to the datetime, date, UUID, number or caseless string that it stands for.

The formats are narrower than what Python accepts: all nodes must derive the same entries from a record, whatever their
version of Python (P15).
"""

import re
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import StrEnum
from uuid import UUID

from ringhold.api.errors import InvalidRequest, Reason

from .caseless import folded
from .time_zones import TimeZone

NUMBER_CHARACTERS_MAX = 1_024
CASELESS_CHARACTERS_MAX = 1_024
"""Folding never gives fewer characters, so a longer text could not be the value of an entry."""


class Conversion(StrEnum):
    """The type that the string of a field stands for."""

    DATETIME = "datetime"
    DATE = "date"
    UUID = "uuid"
    NUMBER = "number"
    CASELESS = "caseless"
    WORDS = "words"
    """Stands for no single value: an index has an entry for each word (words.py)."""


_DATE = r"[0-9]{4}-[0-9]{2}-[0-9]{2}"
_HOUR = r"(?:[01][0-9]|2[0-3])"
_TIME = rf"[T ]{_HOUR}:[0-5][0-9](?::[0-5][0-9](?:\.[0-9]{{1,9}})?)?"
_EXPONENT = r"(?:[eE][+-]?0*[0-9]{1,5})?"

FIRST_FORMATS = {
    Conversion.DATETIME: re.compile(rf"{_DATE}{_TIME}(?:Z|[+-]{_HOUR}:[0-5][0-9])"),
    Conversion.DATE: re.compile(_DATE),
    Conversion.UUID: re.compile(r"[0-9a-fA-F]{8}(-?)(?:[0-9a-fA-F]{4}\1){3}[0-9a-fA-F]{12}"),
    Conversion.NUMBER: re.compile(rf"[+-]?[0-9]+(?:\.[0-9]+)?{_EXPONENT}"),
}
"""The strings that version 1 of the rules accepts. Version 2 accepts more, and gives these the same values."""

_FORMATS = FIRST_FORMATS | {
    Conversion.DATETIME: re.compile(rf"{_DATE}{_TIME}(?:Z|[+-]{_HOUR}(?::?[0-5][0-9])?)?"),
    Conversion.NUMBER: re.compile(
        rf" *(?:[+-]?(?:(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+){_EXPONENT}|Infinity|inf)|NaN|nan) *"
    ),
}
_PARSERS = {
    Conversion.DATETIME: (datetime.fromisoformat, "a datetime with a time zone, such as 2026-01-31T12:00:00Z"),
    Conversion.DATE: (date.fromisoformat, "a date such as 2026-01-31"),
    Conversion.UUID: (UUID, "a UUID"),
    Conversion.NUMBER: (Decimal, f"a number of at most {NUMBER_CHARACTERS_MAX} characters from 1e-4000 to 1e4000"),
}


ZONE_REMEDY = "add an offset, or declare a zone for the field, as in created:datetime:zone=UTC"
"""Replicas store this in the outcome of a refused write, so they must all have the same words."""

OPERAND_ZONE_REMEDY = (
    'name a zone, as in {"$date": "2026-01-31T12:00", "$zone": "UTC"}, which also applies to stored times without an '
    "offset"
)
"""What takes its place for the operand of a filter or an edit, which has no field definition. Only a leader or a
gateway reads an operand, so these words may differ between releases."""


def convert_text(
    text: str, conversion: Conversion, zone: TimeZone | None = None
) -> datetime | date | UUID | Decimal | str:
    """Returns the value that a string stands for. Raises InvalidRequest, whose message does not contain it.

    >>> convert_text("19.90", Conversion.NUMBER)
    Decimal('19.90')
    """
    if conversion is Conversion.CASELESS:
        return _caseless(text)
    assert conversion is not Conversion.WORDS, "`IndexField.check_has_value` refuses it"
    parse, expected = _PARSERS[conversion]
    if len(text) > NUMBER_CHARACTERS_MAX or not _FORMATS[conversion].fullmatch(text):
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"the value is not {expected}")
    try:
        value: datetime | date | UUID | Decimal = parse(text)  # type: ignore[operator]
    except ValueError:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "the value has a day that does not exist") from None
    if isinstance(value, datetime) and value.tzinfo is None:
        if zone is None:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"the value is not {expected}: {ZONE_REMEDY}")
        return zone.localized(value)
    return value


def caseless_value(text: bytes) -> bytes:
    """The index value of a string in UTF-8, which may have lone surrogates. Raises InvalidRequest."""
    try:
        decoded = text.decode(errors="surrogatepass")
    except UnicodeDecodeError:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "the value is not a text") from None
    return _caseless(decoded).encode(errors="surrogatepass")


def _caseless(text: str) -> str:
    if len(text) > CASELESS_CHARACTERS_MAX:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"the value has more than {CASELESS_CHARACTERS_MAX} characters")
    return folded(text)


def day_of(bound: object) -> date | None:
    """The day that the bound of a range names, as a date or its text. Raises InvalidRequest if it does not exist."""
    if isinstance(bound, str) and _FORMATS[Conversion.DATE].fullmatch(bound):
        bound = convert_text(bound, Conversion.DATE)
    return bound if isinstance(bound, date) and not isinstance(bound, datetime) else None


def start_of_day(day: date, zone: TimeZone | None, days_later: int = 0) -> datetime:
    """The midnight that a date stands for as the bound of a datetime field, within the range of datetimes."""
    last = datetime.max.replace(tzinfo=UTC)
    if day.toordinal() + days_later > last.toordinal():
        return last
    midnight = datetime.combine(date.fromordinal(day.toordinal() + days_later), time())
    return max((zone or TimeZone("UTC")).localized(midnight), datetime.min.replace(tzinfo=UTC))
