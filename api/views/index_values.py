"""Parses index entries and conditions on them, and shows index values. See docs/internals/formats.md."""

import json
import os
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from ...core.language.documents.json_forms import TypeName, index_bytes, parse_index_value, typed_text
from ...core.language.indexes.index_values import COMPOUND, IndexValue, UntypedText, split_fields, without_directions
from .errors import UsageError
from .output import printable

if TYPE_CHECKING:
    from ..client.operations import Where


def query_value(kind: TypeName | None, argument: str) -> IndexValue:
    """The value of an argument, which is a string unless it has a type. Raises InvalidRequest."""
    return UntypedText(os.fsencode(argument)) if kind is None else parse_index_value(kind, argument)


def leading_values(argument: str | None) -> list[bytes | None]:
    """The fields in `--leading`, which has the JSON form of a compound value. Raises UsageError and InvalidRequest.

    >>> leading_values('["ann", null]')
    [b'ann', None]
    """
    try:
        fields = [] if argument is None else json.loads(argument)
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, list):
        raise UsageError('--leading is not a JSON array like ["ann", {"number": "5"}, null]')
    return [None if each is None else index_bytes(each, "--leading") for each in fields]


def indexes_of(entries: Iterable[str], typed_entries: Iterable[str]) -> dict[str, list[IndexValue]]:
    """Index entries from `NAME=VALUE` and `NAME=TYPE:VALUE` arguments. Several values of one name keep their order.

    >>> indexes_of(["city=Paris", "tag=a", "tag=b"], ["age=number:36"])
    {'city': [b'Paris'], 'tag': [b'a', b'b'], 'age': [Decimal('36')]}
    """
    indexes: dict[str, list[IndexValue]] = {}
    for name, _, value in parse_terms("index", "=", entries, typed_entries):
        indexes.setdefault(name, []).append(value)
    return indexes


def conditions_of(terms: Iterable[str], typed_terms: Iterable[str]) -> "Where":
    """The conditions of `--where` and `--typed-where`. Raises CommandFailed.

    >>> conditions_of(["city=Paris"], ["age>number:18", "age<number:65"])
    {'city': b'Paris', 'age': Between(start=Decimal('18'), end=Decimal('65'), include_end=False, include_start=False)}
    """
    from ..client.operations import AnyOf, Between, StartsWith

    by_name: dict[str, list[tuple[str, IndexValue]]] = {}
    for name, sign, value in parse_terms("where", r"[<>^!]=|[=<>]", terms, typed_terms):
        by_name.setdefault(name, []).append((sign, value))
    conditions: dict[str, IndexValue | AnyOf | Between | StartsWith] = {}
    for name, given in by_name.items():
        values = dict(given)
        match sorted(sign for sign, _ in given):
            case ["="]:
                conditions[name] = values["="]
            case ["=", *others] if set(others) == {"="}:
                conditions[name] = AnyOf(*(value for _, value in given))
            case ["^="] if isinstance(prefix := values["^="], bytes):
                conditions[name] = StartsWith(prefix)
            case ["<" | "<=" | ">" | ">="] | ["<" | "<=", ">" | ">="]:
                start = values.get(">=", values.get(">"))
                end = values.get("<=", values.get("<"))
                conditions[name] = Between(start, end, include_end="<=" in values, include_start=">" not in values)
            case _:
                message = f"--where: {name} can have `=`, one `^=` with a string, or one lower and one upper bound"
                raise UsageError(message)
    return conditions


def parse_terms(
    option: str, signs: str, terms: Iterable[str], typed_terms: Iterable[str]
) -> list[tuple[str, str, IndexValue]]:
    """Name, sign and value of each argument of `--OPTION` and `--typed-OPTION`. `signs` is a regular expression."""
    parsed: list[tuple[str, str, IndexValue]] = []
    for term in terms:
        name, *sign_and_text = re.split(f"({signs})", term, maxsplit=1)
        if not name or not sign_and_text:
            raise UsageError(f"--{option}: {term!r} is not of the form NAME=VALUE")
        parsed.append((name, sign_and_text[0], UntypedText(os.fsencode(sign_and_text[1]))))
    for term in typed_terms:
        name, *sign_and_text = re.split(f"({signs})", term, maxsplit=1)
        kind, colon, value = sign_and_text[1].partition(":") if sign_and_text else ("", "", "")
        if not name or not colon or kind not in tuple(TypeName):
            form = f"NAME=TYPE:VALUE, with a TYPE of {', '.join(TypeName)}"
            raise UsageError(f"--typed-{option}: {term!r} is not of the form {form}")
        parsed.append((name, sign_and_text[0], parse_index_value(TypeName(kind), value)))
    return parsed


def index_value_text(value: bytes, show: Callable[[bytes], str] = printable) -> str:
    """An index value for a table. `show` formats each field.

    >>> index_value_text(bytes.fromhex("f9 c0 02 19 99")), index_value_text(b"Paris")
    ('19.99', 'Paris')
    """
    value = without_directions(value)
    if value.startswith(COMPOUND):
        with suppress(ValueError):
            return ", ".join("null" if each is None else index_value_text(each, show) for each in split_fields(value))
    typed = typed_text(value)
    return show(typed[1].encode() if typed else value)
