"""Edits through a model (P18): the cluster gets only those whose result is that of editing the loaded object."""

import json
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated

import msgspec
import pydantic
import pytest

from ringhold import ModelMismatch
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.writes.patches import ModelPatch
from ringhold.api.client._collections.writes.writer import ModelWriter
from ringhold.core.language.documents.edits import edits_in
from ringhold.core.language.documents.merge_patch import NotPatchable, Patcher

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)


@dataclass
class Item:
    sku: str
    count: int = 1
    price: Decimal = Decimal(0)


@dataclass
class Shelf:
    tags: list[str] = field(default_factory=lambda: ["new"])


@dataclass
class Cart:
    tags: list[str]
    total: Decimal = Decimal(7)
    seen: datetime | None = None
    day: date | None = None
    numbers: set[int] = field(default_factory=set)
    items: list[Item] = field(default_factory=list)
    shelf: Shelf | None = None


class PydanticCart(pydantic.BaseModel):
    tags: list[str]
    total: Decimal = Decimal(7)
    seen: datetime | None = None
    day: date | None = None
    numbers: set[int] = set()
    items: list[Item] = []
    shelf: Shelf | None = None


FULL = {
    "tags": ["a", "b"],
    "total": "0.10",
    "seen": "2026-01-31T13:30:00+02:00",
    "day": "2026-01-01",
    "numbers": [1, 2],
    "items": [{"sku": "x", "later": 1}, {"sku": "y", "count": 2, "price": "9.50", "later": 2}],
}
X, Y = Item("x"), Item("y", 2, Decimal("9.50"))


def patch_of(model, **edits):
    return ModelPatch(writer=ModelWriter(model, "refuse"), changes=None, amounts=edits.get("add"), edits=edits)


def by_cluster(patch, stored):
    edits = patch.edits_for_cluster()
    return edits and Patcher().patched(stored, edits.merge, {}, edits_in(edits))


@pytest.mark.parametrize("model", [Cart, PydanticCart])
@pytest.mark.parametrize(
    ("name", "path", "operand", "expected", "is_for_cluster"),
    [
        ("append", "tags", ["a"], ["a", "b", "a"], True),
        ("add_missing", "tags", ("c", "a", "c"), ["a", "b", "c"], True),
        ("remove", "tags", ["a", "z"], ["b"], True),
        ("add_missing", "numbers", [2, 3], {1, 2, 3}, True),
        ("append", "numbers", [2, 3], {1, 2, 3}, False),
        ("append", "items", [{"sku": "z"}], [X, Y, Item("z")], True),
        ("add_missing", "items", [X], [X, Y], False),
        ("remove", "items", [{"sku": "x"}], [Y], False),
        ("remove_where", "items", {"count": 1}, [Y], False),
        ("remove_where", "items", {"price": {"$gt": 9}}, [X], False),
        ("remove_where", "tags", {"$prefix": "a"}, ["b"], False),
        ("add", "total", Decimal("0.20"), Decimal("0.30"), True),
        ("add", "total", 0.1, Decimal("0.20"), True),
        ("minimum", "total", Decimal("0.09"), Decimal("0.09"), True),
        ("maximum", "total", 10, Decimal(10), True),
        ("maximum", "seen", NOON, NOON, True),
        ("minimum", "seen", NOON, datetime(2026, 1, 31, 11, 30, tzinfo=UTC), True),
        ("maximum", "day", date(2026, 2, 1), date(2026, 2, 1), True),
        ("append", "shelf.tags", ["a"], Shelf(["new", "a"]), False),
        ("remove", "shelf.tags", ["a"], None, False),
    ],
)
def test_both_ways_store_what_is_meant(model, name, path, operand, expected, is_for_cluster) -> None:
    """Elements that stay keep the fields that the model does not know."""
    patch, stored = patch_of(model, **{name: {path: operand}}), json.dumps(FULL).encode()
    assert (patch.for_cluster(), by_cluster(patch, stored) is not None) == (None, is_for_cluster)
    for result in filter(None, [patch.applied_to(b"k", stored), by_cluster(patch, stored)]):
        assert getattr(load_model(model, result), path.partition(".")[0]) == expected
        later = {each["sku"]: each.get("later") for each in json.loads(result)["items"]}
        assert later.items() <= {"x": 1, "y": 2, "z": None}.items()


@pytest.mark.parametrize(
    ("stored", "name", "path", "operand", "expected"),
    [
        ({}, "add", "total", Decimal(1), Decimal(8)),
        ({"total": 0.5}, "add", "total", Decimal(1), Decimal("1.5")),
        ({}, "minimum", "total", Decimal(9), Decimal(7)),
        ({"seen": None}, "minimum", "seen", NOON, NOON),
        ({"numbers": ["5", 6]}, "remove", "numbers", [5], {6}),
    ],
)
def test_the_cluster_refuses_what_only_the_model_can_read(stored, name, path, operand, expected) -> None:
    """Defaults, None, and values that pydantic converts."""
    patch, value = patch_of(PydanticCart, **{name: {path: operand}}), json.dumps({"tags": [], **stored}).encode()
    with pytest.raises(NotPatchable):
        by_cluster(patch, value)
    assert getattr(load_model(PydanticCart, patch.applied_to(b"k", value)), path) == expected


class Short(msgspec.Struct):
    tags: Annotated[list[str], msgspec.Meta(max_length=2)]


class Doubling(pydantic.BaseModel):
    numbers: list[Annotated[int, pydantic.AfterValidator(lambda number: 2 * number)]]


def test_constraints_and_validators_of_a_list_are_kept() -> None:
    """The cluster would pass the length, and validating again would change the old elements."""
    patch = patch_of(Short, append={"tags": ["c"]})
    assert patch.edits_for_cluster() is None
    with pytest.raises(ModelMismatch, match="length"):
        patch.applied_to(b"k", b'{"tags":["a","b"]}')
    with pytest.raises(ModelMismatch, match="each time"):
        patch_of(Doubling, append={"numbers": [1]}).applied_to(b"k", b'{"numbers":[1]}')


@pytest.mark.parametrize("model", [Cart, PydanticCart])
def test_an_upsert_applies_each_edit_once(model) -> None:
    """To the default of a field, or to nothing if it is required."""
    patch = patch_of(model, append={"tags": ["a"], "items": [X]}, maximum={"total": 5, "seen": NOON})
    assert load_model(model, patch.created(b"k")) == model(tags=["a"], items=[X], seen=NOON)
    with pytest.raises(ModelMismatch, match="tags"):
        patch_of(model, remove={"tags": ["a"]}).created(b"k")


@pytest.mark.parametrize("model", [Cart, PydanticCart])
@pytest.mark.parametrize(
    "edits",
    [
        {"append": {"tgs": ["a"]}},
        {"append": {"total": [1]}},
        {"append": {"tags": [1]}},
        {"remove": {"numbers": ["x"]}},
        {"remove_where": {"items": {"cont": 1}}},
        {"maximum": {"tags": ["a"]}},
        {"maximum": {"seen": None}},
        {"append": {"tags": ["a"]}, "remove": {"tags": ["b"]}},
    ],
)
def test_an_edit_that_does_not_fit_the_model_is_refused(model, edits) -> None:
    """Before anything is read."""
    with pytest.raises(ModelMismatch):
        patch_of(model, **edits)


class Site(msgspec.Struct, omit_defaults=True):
    hits: dict[str, int]
    score: float
    note: str | None = None
    is_open: bool = True
    visits: int = 0


def test_a_path_has_the_escapes_of_a_filter() -> None:
    patch = patch_of(Site, add={r"hits.example\.org": 1, "hits.example": 5})
    stored = patch.applied_to(b"k", b'{"hits":{"example.org":1},"score":0}')
    assert json.loads(stored)["hits"] == {"example.org": 2, "example": 5}


def test_a_key_with_a_backslash_keeps_it() -> None:
    patch = patch_of(Site, add={r"hits.CORP\$svc": 1, r"hits.a\:b": 1})
    stored = patch.applied_to(b"k", rb'{"hits":{"a\\:b":1},"score":0}')
    assert json.loads(stored)["hits"] == {r"CORP\$svc": 1, r"a\:b": 2}


class FullSite(Site, omit_defaults=False):
    pass


@pytest.mark.parametrize("model", [Site, FullSite])
@pytest.mark.parametrize(
    ("changes", "add"), [({"note": None}, {}), ({"is_open": True}, {}), ({}, {"score": 1 / 3}), ({}, {"visits": 1})]
)
def test_the_cluster_stores_what_set_would(model, changes, add) -> None:
    """In one step, because a read and a conditional write can fail under contention."""
    writer = ModelWriter(model, "refuse")
    patch = ModelPatch(writer=writer, changes=changes, amounts=add)
    before = writer.encode(model({}, 20.0, "a", is_open=False))
    by_set = writer.encode(load_model(model, patch.applied_to(b"k", before)))
    assert json.loads(by_cluster(patch, before), parse_float=str) == json.loads(by_set, parse_float=str)


class Drives(msgspec.Struct):
    typed: dict[str, dict[str, int]]
    free: dict


def test_a_key_can_end_in_a_backslash() -> None:
    patch = patch_of(Drives, add={r"typed.a\.b": 1, r"typed.c\.d.e": 1, r"free.a\.b": 1})
    stored = json.loads(patch.applied_to(b"k", rb'{"typed":{},"free":{"a\\":{"b":1}}}'))
    assert stored == {"typed": {"a\\": {"b": 1}, "c.d": {"e": 1}}, "free": {"a\\": {"b": 2}}}
