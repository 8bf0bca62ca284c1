"""Turns the arguments of a patch into the `Edits` of kv.proto."""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

from ...proto.ringhold.v1 import kv_pb2
from ..arguments import Duration, check_bool, check_str, to_bytes, to_ttl_ms, wrong_type
from ..filters.parsing import filter_text
from .edits import CONVERTING_KINDS, NAMED_KINDS, EditKind, kind_for
from .json_values import digits_of, encode_json, to_json_types

EXAMPLES = {
    EditKind.ADD: '{"total": 5}',
    EditKind.REMOVE: '{"tags": ["old"]}',
    EditKind.REMOVE_WHERE: '{"items": {"count": 0}}',
    EditKind.APPEND: '{"tags": ["new"]}',
    EditKind.ADD_MISSING: '{"tags": ["new"]}',
    EditKind.MINIMUM: '{"lowest": 5}',
    EditKind.MAXIMUM: '{"highest": 5}',
}

LIST_KINDS = (EditKind.REMOVE, EditKind.APPEND, EditKind.ADD_MISSING)


@dataclass(frozen=True, slots=True)
class JsonText:
    """An operand, or a value in its list, as the command line has got it: no number passes a float."""

    text: bytes


def given_edits(arguments: Mapping[str, Any]) -> Iterator[tuple[EditKind, str, Any]]:
    """The kind, the path and the operand of each edit in arguments like `append`, in the order of their kinds.

    The paths are sorted, because all attempts must have the same fingerprint (P3).
    """
    for kind in NAMED_KINDS:
        name = kind.name.lower()
        operands = arguments.get(name)
        if not isinstance(operands, Mapping | None):
            raise wrong_type(name, f"a mapping like {EXAMPLES[kind]}", operands)
        for path in sorted(check_str(f"a path in {name}", each) for each in operands or ()):
            assert operands is not None
            # A text is iterable, and a list may be meant as one element, so nothing is guessed.
            if kind in LIST_KINDS and not isinstance(operands[path], list | tuple | AbstractSet):
                raise wrong_type(f"{name}[{path!r}]", "a list of values, also for one value", operands[path])
            yield kind, path, operands[path]


def fill_edits(edits: kv_pb2.Edits, arguments: Mapping[str, Any]) -> None:
    """Adds the edits in the arguments. Nodes check their limits."""
    for kind, path, operand in given_edits(arguments):
        name = f"{kind.name.lower()}[{path!r}]"
        add_edit(edits, kind, to_bytes(name, path).decode(), operand_text(kind, name, operand))


def add_edit(edits: kv_pb2.Edits, kind: EditKind, path: str, operand: bytes, *, is_strict: bool = False) -> None:
    edits.fields.add(kind=f"EDIT_KIND_{kind_for(kind, operand).name}", path=path, operand=operand, strict=is_strict)


def fill_new_ttl(edits: kv_pb2.Edits, ttl: Duration | None, keep_ttl: bool) -> None:
    if not check_bool("keep_ttl", keep_ttl):
        edits.new_ttl_ms = 0 if ttl is None else to_ttl_ms(ttl)


def operand_text(kind: EditKind, name: str, operand: Any) -> bytes:
    if isinstance(operand, JsonText):
        return operand.text
    if kind is EditKind.REMOVE_WHERE:
        return to_bytes(name, filter_text(operand))
    if kind in LIST_KINDS:
        form = _compared_form if kind in CONVERTING_KINDS else to_json_types
        values = [each.text if isinstance(each, JsonText) else encode_json(each, form) for each in operand]
        return b"[%b]" % b",".join(sorted(values) if isinstance(operand, AbstractSet) else values)
    if isinstance(operand, str):
        return encode_json(operand)
    if kind is EditKind.ADD:
        return digits_of(name, operand).encode()
    if isinstance(operand, bool) or not isinstance(operand, int | float | Decimal | date | Mapping):
        raise wrong_type(name, "a number, a str, a datetime or a date", operand)
    return to_bytes(name, filter_text({"": operand})).removeprefix(b'{"":').removesuffix(b"}")


def _compared_form(value: object) -> Any:
    """The operand of a filter, with the text that `set` stores. What no filter can compare stays that text."""
    stored = to_json_types(value)
    if isinstance(value, Decimal) and not value.is_nan():
        return {"$numberDecimal": stored}
    if isinstance(value, date) and not (isinstance(value, datetime) and value.utcoffset() is None):
        return {"$date": stored}
    return {"$uuid": stored} if isinstance(value, UUID) else stored
