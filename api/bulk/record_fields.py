"""The fields of an exported record in JSON Lines and CSV, in both directions. Every record is read back exactly.

The JSON is that of core/language/documents/json_forms.py. See docs/guide/import-and-export.md.
"""

import csv
import io
import re
from base64 import b64encode
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

import msgspec

from ...core.language.documents.json_forms import expiry_text, indexes_json, parse_record, record_json
from ...core.text.escaping import UNSAFE, escaped_json
from ..client import Record
from ..errors import InvalidRequest
from .layout import EXPORT_FIELDS
from .rows import BadRow, NewRecord, Row
from .text_lines import BYTE_ORDER_MARK

RESULT_FIELDS = frozenset({"stale", "behind_ms", "next_page_token", "previous_page_token"})
"""What `-o json` adds to a line about the read that found it. An import ignores them, and the versions too."""

KNOWN_FIELDS = frozenset(
    {*EXPORT_FIELDS, "indexes", "ttl_s", "expires_at", "version", "create_version", *RESULT_FIELDS}
)
MATCH_FIELDS = frozenset({"key", "index_value", "record"})
"""A line of `find --values`."""

BASE64 = "base64"
CSV_HEADER = b"key,value,indexes,ttl_s,base64,expires_at\r\n"
NOT_AN_EXPORT = "to import a file that is not an export, add --key FIELD or --number-rows"

FORMULA_SIGN = r"(?![-+][0-9]++(?:\.[0-9]++)?\Z)[-+=@\uff0d\uff0b\uff1d\uff20]"
FORMULA = re.compile(rf'[\s"]*+{FORMULA_SIGN}')
"""How a cell begins that a spreadsheet computes, also in the wide forms of East Asia. A number with a sign is none."""

INNER_FORMULA = re.compile(rf'[;,\t\n](?:(?<=,)=|(?<!,)[ "]*+{FORMULA_SIGN})')
"""A spreadsheet that expects another delimiter than the file has begins a cell here, even between quotes."""

TEXT_MARK = "'"
"""Precedes Base64 that begins with a plus sign."""

ENCODER = msgspec.json.Encoder(decimal_format="number")
EPOCH = datetime.fromtimestamp(0, UTC)


class ExportPage(NamedTuple):
    """Records, and the time since 1970 from which their TTLs count."""

    records: Sequence[Record]
    read_at_ms: int

    def expiry_of(self, record: Record) -> str | None:
        """The field `expires_at` of a record."""
        return expiry_text(record.ttl_s, self.read_at_ms) if record.ttl_s else None


def json_lines(page: ExportPage) -> bytes:
    """One line of JSON for each record.

    >>> json_lines(ExportPage([Record(b"k", b"\\xff", 1, 1, ttl_s=1.5)], 0))
    b'{"key":"k","value":{"base64":"/w=="},"ttl_s":1.5,"expires_at":"1970-01-01T00:00:01.500Z"}\\n'
    """
    lines = []
    for record in page.records:
        fields = record_json(record.key, record.value, record.indexes, record.ttl_s, None)
        if expires_at := page.expiry_of(record):
            fields["expires_at"] = expires_at
        lines.append(fields)
    return ENCODER.encode_lines(lines)


def json_lines_for_terminal(page: ExportPage) -> bytes:
    """The result of `json_lines`, with the characters escaped that are unsafe on a terminal."""
    return "\n".join(map(escaped_json, json_lines(page).decode().split("\n"))).encode()


def csv_lines(page: ExportPage, delimiter: str = ",") -> bytes:
    """One row for each record, with the cells of CSV_HEADER. The cell `base64` names those that are in Base64.

    >>> csv_lines(ExportPage([Record(b"k", b"a,b", 1, 1, {"n": [b"x"]}), Record(b"\\0", b"", 1, 1, ttl_s=2.0)], 0))
    b'k,"a,b","{""n"":[""x""]}",,,\\r\\nAA==,,,2.0,key,1970-01-01T00:00:02.000Z\\r\\n'
    """
    rows = []
    for record in page.records:
        key, value, encoded = plain_text(record.key), plain_text(record.value), []
        if key is None or key.isspace():  # a row of blank cells is skipped
            key = base64_cell(record.key)
            encoded.append("key")
        if value is None:
            value = base64_cell(record.value)
            encoded.append("value")
        indexes = ENCODER.encode(indexes_json(record.indexes)).decode() if record.indexes else ""
        if not indexes.isprintable():
            indexes = escaped_json(indexes)
        if INNER_FORMULA.search(indexes):
            indexes = indexes.replace(";", r"\u003b").replace("=", r"\u003d")
        rows.append((key, value, indexes, record.ttl_s, " ".join(encoded), page.expiry_of(record)))
    text = io.StringIO()
    csv.writer(text, delimiter=delimiter).writerows(rows)
    return text.getvalue().encode()


def base64_cell(content: bytes) -> str:
    text = b64encode(content).decode()
    return TEXT_MARK + text if text.startswith("+") else text


def plain_text(content: bytes) -> str | None:
    """The text for a CSV cell. None if the bytes need Base64: readers would not keep them, or would compute them."""
    try:
        text = content.decode()
    except UnicodeDecodeError:
        return None
    if FORMULA.match(text) or INNER_FORMULA.search(text):
        return None
    if text.isprintable():
        return text
    return None if BYTE_ORDER_MARK in text or UNSAFE.search(text.replace("\t", "").replace("\n", "")) else text


def exported_record(line: int, fields: Mapping[str, Any]) -> NewRecord | BadRow:
    """The record with these JSON fields. The key and the value may also be bytes."""
    if "record" in fields and fields.keys() - RESULT_FIELDS == MATCH_FIELDS and isinstance(fields["record"], dict):
        fields = fields["record"]
    if not (fields.keys() <= KNOWN_FIELDS and "key" in fields and "value" in fields):
        if problem := output_problem(fields):
            return BadRow(line, problem)
        unknown = [f"unknown field {name!r}" for name in fields if name not in KNOWN_FIELDS]
        missing = [f"the field {name!r} is missing" for name in EXPORT_FIELDS if name not in fields]
        return BadRow(line, f"{[*missing, *unknown][0]}; {NOT_AN_EXPORT}", tuple(fields))
    try:
        record = NewRecord(line, *parse_record(fields))
    except InvalidRequest as error:
        return BadRow(line, error.message)
    if (expires_at := fields.get("expires_at")) not in (None, ""):
        try:
            record.expires_at_s = (datetime.fromisoformat(expires_at) - EPOCH).total_seconds()
        except TypeError, ValueError:  # the subtraction fails without a zone
            return BadRow(line, "'expires_at' is not a time with a zone, such as 2026-01-31T12:00:00Z")
    return record


def output_problem(fields: Mapping[str, Any]) -> str | None:
    """What to do about a line of `-o json` that is no record. None if no command prints such a line."""
    names = fields.keys() - RESULT_FIELDS
    if names >= {"key", "value", "projected"}:
        return "it has only some fields of its record, and would erase the others: leave out --field"
    if names == {"key"}:
        return f"it has only a key: leave out --keys-only; {NOT_AN_EXPORT}"
    if names == {"key", "index_value"}:
        return "it is a match without its record: add --values to `find`"
    if names == {"records", "read_token"}:
        return "it is a result with a read token: leave out --read-token, or import the output of `jq '.records[]'`"
    if names == {"succeeded", "results"}:
        return "it is the result of `txn`: import the output of `jq '.results[].record // empty'`"
    if names >= {"kind", "key", "partition", "token"}:
        return (
            "it is a change from `watch`, and an import can't delete: use `jq '.record // empty'` to store the others"
        )
    if names >= {"key", "previous"} and names.isdisjoint({"indexes", "create_version"}):
        return f"if it is the result of --previous, import the output of `jq '.previous // empty'`; {NOT_AN_EXPORT}"
    return None


def exported_csv_record(row: Row) -> NewRecord | BadRow:
    """The record in a row of `csv_lines`."""
    fields = dict(row.fields)
    for name in set(fields.pop(BASE64, "").split()):
        if name not in EXPORT_FIELDS:
            return BadRow(row.line, f"the cell 'base64' can name 'key' and 'value', not {name!r}")
        fields[name] = {BASE64: fields[name].removeprefix(TEXT_MARK)}
    for name in ("indexes", "ttl_s"):
        try:
            fields[name] = msgspec.json.decode(fields.get(name, "").strip() or "null")
        except ValueError, RecursionError:
            wanted = "a number like 1200.5" if name == "ttl_s" else "valid JSON"
            return BadRow(row.line, f"the cell {name!r} is not {wanted}: {fields[name]!r}")
    return exported_record(row.line, fields)
