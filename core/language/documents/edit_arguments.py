"""Turns the arguments of a patch into the `Edits` of kv.proto."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any
from uuid import UUID

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1 import kv_pb2

from ..arguments import Duration, check_bool, check_str, python_scalars, to_bytes, to_ttl_ms, wrong_type
from ..filters.parsing import ConditionParser, filter_text
from .edits import CONVERTING_KINDS, NAMED_KINDS, ZONED_KINDS, EditKind, with_resolved_zones
from .json_values import digits_of, encode_json, to_json_types
from .lists import has_converting, joined
from .untyped_json import encode_untyped, limited_patch_depth, time_refusal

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
OPERAND_NAMES: Mapping[type, str] = {Decimal: "$numberDecimal", date: "$date", UUID: "$uuid"}


@dataclass(frozen=True, slots=True)
class JsonText:
    """An operand, or a value in its list, as JSON from the command line, so that no number is rounded to a float."""

    text: bytes


def given_edits(arguments: Mapping[str, Any]) -> Iterator[tuple[EditKind, str, Any]]:
    """The kind, the path and the operand of each edit in arguments like `append`, in the order of their kinds."""
    for kind in NAMED_KINDS:
        name = kind.name.lower()
        operands = arguments.get(name)
        if not isinstance(operands, Mapping | None):
            raise wrong_type(name, f"a mapping like {EXAMPLES[kind]}", operands)
        # Sorted, because all attempts must have the same fingerprint (P3).
        for path in sorted(check_str(f"a path in {name}", each) for each in operands or ()):
            assert operands is not None
            # A string is iterable, and a list may be meant as one element, so nothing is guessed.
            if kind in LIST_KINDS and not isinstance(operands[path], list | tuple | AbstractSet):
                raise wrong_type(f"{name}[{path!r}]", "a list of values, also for one value", operands[path])
            with limited_patch_depth():
                operand = python_scalars(operands[path])
            yield kind, path, operand


def fill_edits(edits: kv_pb2.Edits, arguments: Mapping[str, Any]) -> None:
    """Adds the edits in the arguments. Nodes check their limits."""
    for kind, path, operand in given_edits(arguments):
        name = f"{kind.name.lower()}[{path!r}]"
        with limited_patch_depth():
            text = operand_text(kind, name, operand)
            compared = _list_text(operand, _compared_text) if kind in CONVERTING_KINDS else b""
        text = with_resolved_zones(text) if kind in ZONED_KINDS else text
        add_edit(edits, kind, to_bytes(name, path).decode(), text, compared=with_resolved_zones(compared))


def add_edit(
    edits: kv_pb2.Edits, kind: EditKind, path: str, operand: bytes, *, compared: bytes = b"", is_strict: bool = False
) -> None:
    """Appends one edit to the message. `compared` is its operand in the notation of filters."""
    edit = edits.fields.add(kind=f"EDIT_KIND_{kind.name}", path=path, operand=operand, strict=is_strict)
    if kind in CONVERTING_KINDS and has_converting(compared):
        edit.converting_operand = compared


def fill_new_ttl(edits: kv_pb2.Edits, ttl: Duration | None, keep_ttl: bool) -> None:
    if not check_bool("keep_ttl", keep_ttl):
        edits.new_ttl_ms = 0 if ttl is None else to_ttl_ms(ttl)


def operand_text(kind: EditKind, name: str, operand: Any) -> bytes:
    if isinstance(operand, JsonText):
        return operand.text
    if kind is EditKind.REMOVE_WHERE:
        return to_bytes(name, filter_text(operand))
    if kind in LIST_KINDS:
        return _list_text(operand, encode_json if kind is EditKind.REMOVE else encode_untyped)
    if isinstance(operand, str):
        return encode_json(operand)
    if kind is EditKind.ADD:
        return digits_of(name, operand).encode()
    if isinstance(operand, bool) or not isinstance(operand, int | float | Decimal | date | Mapping):
        raise wrong_type(name, "a number, a str, a datetime or a date", operand)
    # The filter's own error for a naive time says how to give a bound a zone.
    if getattr(operand, "tzinfo", None) is not None and (refusal := time_refusal(operand)):
        raise ValueError(f"in {name}, {refusal}")
    return to_bytes(name, filter_text({"": operand})).removeprefix(b'{"":').removesuffix(b"}")


def _list_text(values: Iterable[Any], encode: Callable[[object], bytes]) -> bytes:
    def text_of(value: Any, encode: Callable[[object], bytes] = encode_json) -> bytes:
        return value.text if isinstance(value, JsonText) else encode(value)

    ordered = sorted(values, key=text_of) if isinstance(values, AbstractSet) else values
    return joined([text_of(each, encode) for each in ordered])


def _compared_text(value: object) -> bytes:
    return encode_json(value, _compared_form)


def _compared_form(value: object) -> Any:
    """Writes a value as a filter's operand, such as {"$date": ...}. If filters can't compare it, it stays as stored."""
    stored = to_json_types(value)
    written = {name: stored for kind, name in OPERAND_NAMES.items() if isinstance(value, kind)}
    if not written:
        return stored
    try:
        ConditionParser().operand(written)
    except InvalidRequest:
        return stored
    return written
