"""An index of a generated model has exactly the values that the model shows, whichever old form a record has."""

import dataclasses
import json
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import IntEnum
from typing import Annotated
from uuid import UUID, uuid4

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import (
    AfterValidator,
    AliasChoices,
    AliasPath,
    BaseModel,
    BeforeValidator,
    Field,
    SecretStr,
    create_model,
    model_validator,
)

from ringhold import Index
from ringhold.api.client._collections.indexes.definitions import ModelIndex
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.indexes.index_values import encode_index_value

Size = IntEnum("Size", ["SMALL", "LARGE"])
VALUES = {
    int: [0, -7, 2**70],
    float: [0.1, 3.0],
    Decimal: [Decimal("1.10"), Decimal("1E+30")],
    Size: list(Size),
    bool: [False, True],
    str: ["", "7", 'a:was="ü",'],
    date: [date(2026, 1, 31), date.min],
    datetime: [datetime(2026, 1, day, tzinfo=UTC) for day in (1, 2)],
    UUID: [UUID(int=1), UUID(int=2)],
}


def model_of(library, annotation, names, default):
    """It has the field `it`, and reads it from `names`. `default` is empty, or has the argument of that name."""
    if library == "pydantic":
        field = Field(validation_alias=AliasChoices(*names), serialization_alias=names[-1], **default)
        return create_model("Model", it=(annotation, field))
    if library == "struct":
        return msgspec.defstruct("Model", [("it", annotation, msgspec.field(name=names[0], **default))], frozen=True)
    return dataclasses.make_dataclass("Model", [("it", annotation, dataclasses.field(**default))], frozen=True)


def draw_type(draw, library, depth):
    """A type with `depth` models around a value, and strategies for its objects and for the JSON that it loads."""
    if depth == 0:
        kind = draw(st.sampled_from(list(VALUES)))
        forms = msgspec.to_builtins(VALUES[kind])
        if library == "pydantic" and kind in (int, float, Size):
            forms += [str(each) for each in forms]
        return kind, st.sampled_from(VALUES[kind]), st.sampled_from(forms)
    kind, objects, documents = draw_type(draw, library, depth - 1)
    shape = draw(st.sampled_from(["plain", "optional", "array"]))
    if shape == "optional":
        kind |= None
        objects |= st.none()
        documents |= st.none()
    elif shape == "array":
        kind = tuple[kind, ...]
        objects = st.lists(objects, max_size=2 if depth == 1 else 1).map(tuple)
        documents = st.lists(documents, max_size=2)
    names = draw(st.permutations(["it", "old", "a.b:c"]))[: 2 if library == "pydantic" else 1]
    if library == "dataclass":
        names = ["it"]
    default = {"default": draw(objects)} if draw(st.booleans()) else {}
    model = model_of(library, kind, names, default)
    create = model.model_construct if library == "pydantic" else model
    members = st.dictionaries(st.sampled_from(names), documents, min_size=0 if default else 1)
    return model, objects.map(lambda each: create(it=each)), members


def shown(value):
    if isinstance(value, tuple):
        return {leaf for each in value for leaf in shown(each)}
    if hasattr(value, "it"):
        return shown(value.it)
    return set() if value is None else {encode_index_value(value)}


def index_of(model, path):
    return ModelIndex(model=model, declared=Index("i", path), name="i", prefix=b"")


@pytest.mark.long
@given(st.data(), st.sampled_from(["pydantic", "struct", "dataclass"]), st.integers(1, 3))
def test_the_entries_are_the_values_that_get_shows(data, library, depth):
    """A record may lack any field that has a default, have it under one or several names, and have numbers as text."""
    model, _, documents = draw_type(data.draw, library, depth)
    deriver = Deriver([index_of(model, ".".join(["it"] * depth)).definition])
    for _ in range(4):
        text = json.dumps(data.draw(documents)).encode()
        assert {value for _, value in deriver.entries(b"k", text)} == shown(load_model(model, text))


Inner = create_model("Inner", a=(str, "x"), secret=(str, "s"))


@pytest.mark.parametrize(
    ("annotation", "field", "path", "expected"),
    [
        (UUID, Field(default_factory=uuid4), "it", "it:uuid"),
        (date, Field(default_factory=date.today), "it", "it:date"),
        (set[str], Field(default_factory=lambda: {"b", "a"}), "it", 'it:default=["a","b"]'),
        (Inner, Field(default_factory=Inner), "it.a", 'it.a:default="x"'),
        (Inner, Inner(a="y"), "it.a", 'it.a:it.default={"a":"y"}:default="x"'),
        (Inner | create_model("Other", b=str), ..., "it.a", "it.a"),
        (dict[str, Inner], ..., r"it.k\.l.a", r'it.k\.l.a:it.k\.l.default=null:default="x"'),
        (SecretStr, SecretStr("s"), "it", "it"),
        (str, "x" * 2_000, "it", "it"),
        (date, "never", "it", "it:date"),
        (str, Field("x", validation_alias=AliasChoices("it", AliasPath("old", 0))), "it", "it"),
        (Annotated[int, BeforeValidator(lambda given: given or 0)], ..., "it", "it"),
        (int | str, ..., "it", "it"),
    ],
    ids=lambda each: str(each)[:12],
)
def test_only_what_holds_for_all_records_and_processes_is_declared(annotation, field, path, expected):
    """A definition shows nothing of other fields."""
    assert index_of(create_model("Model", it=(annotation, field)), path).fields_under(2) == (expected,)


class Renamed(BaseModel):
    it: str = "new"

    @model_validator(mode="before")
    @classmethod
    def read_old_name(cls, given):
        return {"it": given["old"]} if "old" in given else given


class Filled(BaseModel):
    old: str
    it: str = "new"

    @model_validator(mode="after")
    def fill(self):
        self.it = self.old
        return self


@dataclasses.dataclass(frozen=True)
class FilledWhenFrozen:
    old: str
    it: str = "new"

    def __post_init__(self):
        object.__setattr__(self, "it", self.old)


class Validated(BaseModel, validate_default=True):
    it: Annotated[str, AfterValidator(str.upper)] = "new"


class OnlyChecked(BaseModel):
    it: Annotated[str, BeforeValidator(str.upper)] = "new"

    @model_validator(mode="after")
    def check(self):
        assert self.it
        return self


@pytest.mark.parametrize("model", [Renamed, Filled, FilledWhenFrozen, Validated, OnlyChecked])
def test_no_record_is_found_by_a_default_that_the_model_replaces(model):
    """A query for the default would return it, or delete it, although it shows another value."""
    text = b'{"old": "paid"}'
    entries = Deriver([index_of(model, "it").definition]).entries(b"k", text)
    assert entries == ([("i", b"new")] if load_model(model, text).it == "new" else [])
