"""The types of `--type`: what a cell of a CSV file becomes in JSON. A cell that could mean two things is an error."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime, time
from typing import NamedTuple, Self
from zoneinfo import ZoneInfo

from ...core.language.documents.json_forms import TypeName, parse_index_value
from ...core.language.indexes.index_values import encode_index_value
from ..errors import InvalidRequest
from .errors import InvalidOptions

ARGUMENT = re.compile(r"(.+?):(text|number|bool|date|datetime)(?::(.*%.*))?", re.DOTALL)
DIRECTIVE = re.compile(r"%(.?)")
DIRECTIVES = frozenset("YmbBdHIpMSfz%")
"""The allowed directives: not %y, whose century is a guess, and not %Z, which `strptime` reads and ignores."""

ADJACENT_NUMBERS = re.compile(r"(?:%[YmdHIMS]){2,}")
FINER_THAN_MICROSECONDS = re.compile(r"[.,][0-9]{6}0*+[1-9]")
ISO_DATE = r"[0-9]{4}-?(?:[0-9]{2}-?[0-9]{2}|W[0-9]{2}-?[0-9])"
MISREAD_AS_ISO = re.compile(rf"{ISO_DATE}(?:[0-9]|[-+][0-9:]{{2,5}}$|.[0-9]{{2}}(?::?[0-9]{{2}})?[.,])")
"""`fromisoformat` takes any character for the T, also a digit or the sign of an offset, and any fraction for one of a
second. So it reads 1701011200000 as a day in 1701, 2026-02-01-05:00 as five o'clock, and 09.30 as 09:00:00.3."""

JSON_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?(?:[eE][-+]?[0-9]++)?")
COMMA_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+|[1-9][0-9]{0,2}(?:[.\s'][0-9]{3})++)(?:,[0-9]++)?(?:[eE][-+]?[0-9]++)?")
GROUPED_NUMBER = re.compile(
    r"-?[1-9](?:[0-9]{0,2}([, '\u2019\xa0\u202f])[0-9]{3}(?:\1[0-9]{3})*+|[0-9]?(?:,[0-9]{2})+,[0-9]{3})(?:\.[0-9]++)?"
)
"""A number with thousands separators and an optional decimal point: 1,234.5, 1'234.5, or India's 1,23,456."""

AMBIGUOUS_COMMA = re.compile(r"-?[1-9][0-9]{0,2},[0-9]{3}")
BOOLS = {"true": True, "false": False, "1": True, "0": False}


class UnfitCell(ValueError):
    """A cell does not fit its type. The message continues a sentence that begins with the cell."""


class ColumnType(NamedTuple):
    """An argument of `--type`. `pattern` is the format of a date or datetime, and None for ISO 8601."""

    column: str
    kind: str
    pattern: str | None = None

    @classmethod
    def parse(cls, argument: str) -> Self:
        """Parse an argument of `--type`. Raises InvalidOptions.

        >>> ColumnType.parse("dc:at:datetime:%d/%m/%Y %H:%M")
        ColumnType(column='dc:at', kind='datetime', pattern='%d/%m/%Y %H:%M')
        """
        if not (match := ARGUMENT.fullmatch(argument)):
            kinds = "text, number, bool, date, datetime, or one with a format such as date:%d/%m/%Y"
            raise InvalidOptions(f"--type {argument}: write COLUMN:TYPE, where TYPE is {kinds}")
        column, kind, pattern = match.groups()
        if pattern and (problem := pattern_problem(kind, pattern)):
            raise InvalidOptions(f"--type {argument}: {problem}")
        return cls(column, kind, pattern)


def pattern_problem(kind: str, pattern: str) -> str:
    """What is wrong with a date format, or "". It must give a whole date, so that `strptime` invents no part."""
    letters = [letter for letter in DIRECTIVE.findall(pattern) if letter != "%"]
    used = set(letters)
    if kind not in (TypeName.DATE, TypeName.DATETIME):
        return "only a date or a datetime has a format"
    if not used <= DIRECTIVES or len(used) < len(letters):
        return "a format can have each of %Y %m %b %B %d %H %I %p %M %S %f %z once"
    if not used >= {"Y", "d"} or len(used & set("mbB")) != 1:
        return "the format needs %Y, %d, and one of %m, %b and %B"
    if ("I" in used) != ("p" in used) or used >= {"H", "I"}:
        return "the hour is either %H, or %I with %p"
    return ""


def commas_separate_thousands(cells: Iterable[str]) -> bool:
    """Whether some cell of a column proves that its commas separate thousands, and none contradicts it.

    >>> [commas_separate_thousands(["66,740", *more]) for more in ([], ["1,234.5"], ["1,234.5", "1,5"])]
    [False, True, False]
    """
    clear = [text for text in cells if "," in text and not AMBIGUOUS_COMMA.fullmatch(text)]
    return any(map(GROUPED_NUMBER.fullmatch, clear)) and not any(map(COMMA_NUMBER.fullmatch, clear))


def without_separators(text: str, decimal_mark: str | None) -> str:
    """Removes the thousands separators from a GROUPED_NUMBER. Raises UnfitCell if that would be a guess."""
    plain = re.sub(r"[^-.0-9]", "", text)
    if decimal_mark is None and AMBIGUOUS_COMMA.fullmatch(text):
        fraction = text.replace(",", ".")
        raise UnfitCell(f"is ambiguous; for {plain} add --decimal-point, and for {fraction} add --decimal-comma")
    return plain


def number_text(text: str, decimal_mark: str | None) -> str:
    """The number in JSON, with all the digits of the cell. `decimal_mark` is None if it is unknown.

    >>> number_text("1.234,50", ","), number_text("1,234.50", None)
    ('1234.50', '1234.50')
    """
    if decimal_mark == ",":
        if not COMMA_NUMBER.fullmatch(text):
            raise UnfitCell("is not a number such as -1.234,5")
        text = re.sub(r"[.\s']", "", text).replace(",", ".")
    elif GROUPED_NUMBER.fullmatch(text):
        text = without_separators(text, decimal_mark)
    elif not JSON_NUMBER.fullmatch(text):
        condition = "its comma is a decimal one" if "," in text else "its points separate thousands"
        advice = f"; if {condition}, add --decimal-comma" if COMMA_NUMBER.fullmatch(text) else ""
        raise UnfitCell(f"is not a number such as -1234.5{advice}")
    try:
        encode_index_value(parse_index_value(TypeName.NUMBER, text), "it")
    except InvalidRequest as error:
        raise UnfitCell(f"is a number that no index can hold: {error.message}") from error
    return text


def bool_of(text: str) -> bool:
    if text.lower() not in BOOLS:
        raise UnfitCell("is not true, false, 1 or 0")
    return BOOLS[text.lower()]


def date_text(text: str, pattern: str | None) -> str:
    moment = moment_of(text, pattern)
    if moment.time() != time() or moment.tzinfo:
        raise UnfitCell("has a time or a zone, which a date would lose; use the type datetime")
    return moment.date().isoformat()


def datetime_text(text: str, pattern: str | None, zone: ZoneInfo | None) -> str:
    """The cell in ISO 8601 and UTC. A declared index needs an offset, and times sort as text only with the same."""
    moment = moment_of(text, pattern)
    if moment.tzinfo is None:
        if zone is None:
            raise UnfitCell("has no zone; add --time-zone")
        moment = moment.replace(tzinfo=zone)
        if moment.utcoffset() != moment.replace(fold=1).utcoffset():
            raise UnfitCell(f"occurs twice or never in {zone.key}, because the clocks change then")
    if (offset := moment.utcoffset()) and offset.total_seconds() % 60:
        raise UnfitCell("has an offset that is not in whole minutes")
    try:
        return moment.astimezone(UTC).isoformat()
    except OverflowError as error:
        raise UnfitCell("is outside of the years 1 to 9999 in UTC") from error


def moment_of(text: str, pattern: str | None) -> datetime:
    problem = f"does not fit {pattern}" if pattern else "is not ISO 8601; add a format, as in COLUMN:date:%d/%m/%Y"
    if any(sign.isdigit() and not sign.isascii() for sign in text) or (not pattern and MISREAD_AS_ISO.match(text)):
        raise UnfitCell(problem)
    try:
        moment = datetime.strptime(text, pattern) if pattern else datetime.fromisoformat(text)  # noqa: DTZ007
    except ValueError as error:
        raise UnfitCell(problem) from error
    if not pattern and FINER_THAN_MICROSECONDS.search(text):
        raise UnfitCell("is finer than microseconds")
    # With %Y%m%d, 2026111 may be in January or in November.
    if pattern and any(moment.strftime(run) not in text for run in ADJACENT_NUMBERS.findall(pattern)):
        raise UnfitCell(f"{problem}, which needs leading zeros")
    return moment
