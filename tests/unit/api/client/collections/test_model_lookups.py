"""The direct translation of an equality gives what the general one does (P21)."""

from dataclasses import dataclass
from types import MappingProxyType, SimpleNamespace
from typing import Annotated, Literal
from uuid import UUID, uuid4

import pytest
from msgspec import UNSET
from pydantic import AfterValidator, BaseModel, Field, PlainSerializer

from ringhold import Index, InvalidRequest, ModelMismatch
from ringhold.api.client._collections.queries.conditions import path_reader, shown_at
from ringhold.api.client._collections.queries.lookups import lookup_in
from ringhold.api.client._collections.queries.selections import PlannedSelection
from ringhold.api.client._collections.schema.shards import keys_of
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.slicing import finished

VALUES = ["a", "5", '"\0', "\ud800", 0, 5, 10**30, UUID(int=5)]
DIRECT = ["text", "optional", "default", "number", "id", "generated", "validated"]
GENERAL = ["aliased", "serialized", "choice", "tags", "ratio", "fixed_id"]


class Row(BaseModel):
    __indexes__ = (
        *(Index(each, each) for each in DIRECT + GENERAL),
        Index("some", "partial", filter={"partial": 5}),
    )
    text: str
    optional: int | None = None
    default: str = "a"
    number: int = 0
    id: UUID
    generated: UUID = Field(default_factory=uuid4)
    validated: Annotated[str, AfterValidator(str.lower)]
    aliased: str = Field(alias="other")
    serialized: Annotated[int, PlainSerializer(lambda value: str(value))]  # noqa: PLW0108 - pydantic needs a signature
    choice: Literal["a", "b"]
    tags: list[str]
    ratio: float
    fixed_id: UUID = UUID(int=5)
    partial: int
    unindexed: int


@dataclass
class PlainRow:
    __indexes__ = (Index("both", "text", "number"), Index("number", "number"), Index("id", "id"))
    text: str
    id: UUID
    number: int = 5


def translation(model, given):
    try:
        selection = PlannedSelection(keys=keys_of(model, b"r/", None, bytes), given=given)
    except (ModelMismatch, InvalidRequest) as error:
        return str(error)
    wanted = selection.filter
    return (
        selection.criteria(),
        wanted.sent,
        wanted.doubts,
        wanted.is_widened,
        wanted.divided(),
    )


@pytest.mark.filterwarnings("ignore::ringhold.RingholdWarning")
@pytest.mark.parametrize("model", [Row, PlainRow])
def test_both_translations_agree(model):
    """Only a dict is translated directly."""
    for name in [*model.__annotations__, "missing"]:
        for value in VALUES:
            assert translation(model, {name: value}) == translation(model, MappingProxyType({name: value}))


def test_usual_fields_are_translated_directly():
    assert [name for name in DIRECT + GENERAL if any(lookup_in(Row, {name: each}) for each in VALUES)] == DIRECT


@pytest.mark.parametrize("number", [7, 2**53 + 1])
def test_a_lookup_keeps_the_same_records_without_loading_them(number):
    class Counted(BaseModel):
        __indexes__ = (Index("plain", "plain"), Index("doubled", "doubled"))
        plain: int = 0
        doubled: Annotated[int, AfterValidator(lambda value: 2 * value)] = 0

    for name in Counted.model_fields:
        wanted = PlannedSelection(keys=keys_of(Counted, b"r/", None, bytes), given={name: number}).filter
        values = [f'{{"{name}":{form % number}}}'.encode() for form in ("%d", "%d.0", "%d0e-1", '"%d"', "[%d]")]
        selected = [
            SimpleNamespace(key=b"r/1", value=each) for each in values if parse_filter(wanted.sent).matches(each)
        ]
        assert selected
        assert list(map(wanted.may_keep, selected)) == list(map(wanted.may_match, selected))


def test_a_value_of_another_type_is_compared_as_usual():
    """A validator may return one, and a default may be one."""
    test = lookup_in(Row, {"number": 1}).test
    assert all(test(Row.model_construct(number=each)) for each in (1, 1.0, True))
    assert not any(test(Row.model_construct(number=each)) for each in (2, False, "1", None))


@pytest.mark.parametrize("form", ['{"a":%s}', '{"a": %s}', '{"a":{"$eq":%s}}'])
def test_an_equality_parses_as_with_the_general_parser(form):
    """A leading space selects that parser."""
    for operand in ('""', '"é}"', "0", "-7", "9" * 19, '{"$numberDecimal":"-70"}', f'{{"$uuid":"{UUID(int=171)}"}}'):
        direct, general = parse_filter(form % operand), parse_filter(" " + form % operand)
        assert direct.equality
        assert not general.equality
        assert (direct.text, repr(direct.root)) == (general.text, repr(general.root))
        listed = parse_filter(f'{{"a":{{"$in":[{operand}]}}}}')
        for value in ("", "é}", 0, False, "-70.0", -7, 2**300, UUID(int=171).hex, None, [0], {}):
            assert direct.test_flat({"a": value}) == listed.test_flat({"a": value})


@pytest.mark.parametrize("inner", ["a.0", "a.b.c"])
def test_a_range_that_excludes_arrays_has_a_flat_test_for_scalars(inner):
    """A collection sends such filters. `$exists` alone also reaches the values that the range rejects."""
    for bound in ('"a":{"$gte":1},', ""):
        parsed = parse_filter(f'{{{bound}"{inner}":{{"$exists":false}}}}')
        for document in ({}, *({"a": each} for each in (0, 1, "text", None, True))):
            assert parsed.test_flat(document) == (finished(parsed.test(document)), sum(parsed.test(document)))
    for value in ([], [1], {}, {"0": 1, "b": {"c": 1}}):
        assert parsed.test_flat({"a": value}) == (None, 0)


def test_a_field_is_read_directly_as_by_its_path():
    rows = [Row.model_construct(number=each) for each in (1, None, [1, 2], UNSET)]
    for path in (("number",), ("number", "0"), ("unknown",), ()):
        for value in (*rows, rows, Row.model_construct(), {"number": 2}):
            assert list(path_reader(Row, path)(value)) == list(shown_at(value, path))
