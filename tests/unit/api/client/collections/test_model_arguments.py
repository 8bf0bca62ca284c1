"""A write leaves alone what the application has passed to it, although validators may change their input."""

import copy
import json
import threading
from collections import OrderedDict, deque
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, Any, NamedTuple

import attrs
import msgspec
import pytest
from pydantic import AfterValidator, BaseModel, PlainSerializer, PlainValidator, create_model, model_validator

from ringhold.api.client._collections.schema.object_copies import detached
from ringhold.api.client._collections.writes.patches import ModelPatch
from ringhold.api.client._collections.writes.writer import ModelWriter


def merged(lines):
    """Adds the quantities of each product to its first line."""
    firsts = {}
    for line in lines:
        if firsts.setdefault(line.sku, line) is not line:
            firsts[line.sku].quantity += line.quantity
    return list(firsts.values())


class Line(BaseModel):
    sku: str
    quantity: int
    _lock: Any = None


class Cart(BaseModel):
    lines: Annotated[list[Line], AfterValidator(merged)]


@dataclass
class PlainLine:
    sku: str
    quantity: int


@dataclass
class PlainCart:
    lines: list[PlainLine]

    def __post_init__(self):
        self.lines = merged(self.lines)


class StructLine(msgspec.Struct):
    sku: str
    quantity: int


class StructCart(msgspec.Struct):
    lines: list[StructLine]

    def __post_init__(self):
        self.lines = merged(self.lines)


def patch_of(model, changes=None, **edits):
    return ModelPatch(writer=ModelWriter(model, "refuse"), changes=changes, amounts=None, edits=edits)


def holding(model, lines):
    cart = model(lines=[])
    cart.lines = lines
    return cart


EMPTY = b'{"lines":[]}'
WRITES = {
    "set": lambda model, lines: ModelWriter(model, "refuse").encode(holding(model, lines)),
    "update": lambda model, lines: ModelWriter(model, "refuse").encode_over(b"key", EMPTY, holding(model, lines)),
    "patch": lambda model, lines: patch_of(model, {"lines": lines}).applied_to(b"key", EMPTY),
    "upsert": lambda model, lines: patch_of(model, {"lines": lines}).created(b"key"),
    "append": lambda model, lines: patch_of(model, append={"lines": lines}).applied_to(b"key", EMPTY),
    "add_missing": lambda model, lines: patch_of(model, add_missing={"lines": lines}).applied_to(b"key", EMPTY),
    "upsert by append": lambda model, lines: patch_of(model, append={"lines": lines}).created(b"key"),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
@pytest.mark.parametrize(("model", "line"), [(Cart, Line), (PlainCart, PlainLine), (StructCart, StructLine)])
def test_a_validator_that_merges_lines_gets_copies(model, line, write):
    lines = [line(sku="pen", quantity=1), line(sku="pen", quantity=2)]
    assert json.loads(write(model, lines)) == {"lines": [{"sku": "pen", "quantity": 3}]}
    assert [each.quantity for each in lines] == [1, 2]


def test_a_patch_gives_the_same_result_each_time():
    """It is applied again after a conflict, and to each match of a query."""
    patch = patch_of(Cart, append={"lines": [Line(sku="pen", quantity=1), Line(sku="pen", quantity=2)]})
    assert {patch.applied_to(b"key", EMPTY) for _ in range(3)} == {b'{"lines":[{"sku":"pen","quantity":3}]}'}


class Address(BaseModel):
    city: str

    @model_validator(mode="before")
    @classmethod
    def read_town(cls, fields):
        if isinstance(fields, dict) and "town" in fields:
            fields["city"] = fields.pop("town")
        return fields


@pytest.mark.parametrize("kind", ["changes", "append", "add_missing", "remove"])
def test_a_patch_for_the_cluster_validates_copies(kind):
    addresses = [{"town": "Rome"}]
    patch = patch_of(create_model("Holder", it=list[Address]), **{kind: {"it": addresses}})
    patch.edits_for_cluster()
    assert addresses == [{"town": "Rome"}]


@pytest.mark.parametrize(
    "person",
    [
        create_model("Person", home=Address | None),
        make_dataclass("Person", [("home", Address)]),
        make_dataclass("Person", [("home", Address), ("boss", "Person | None", None)]),  # only pydantic resolves it
    ],
)
def test_a_validator_within_a_model_without_one_gets_copies(person):
    people = [{"home": {"town": "Rome"}}]
    assert patch_of(create_model("Holder", it=list[person]), {"it": people}).created(b"k")
    assert people == [{"home": {"town": "Rome"}}]


def test_an_object_with_a_lock_is_written():
    lines = [Line(sku="pen", quantity=1), Line(sku="pen", quantity=2)]
    lines[0]._lock = threading.Lock()
    assert WRITES["set"](Cart, lines) == b'{"lines":[{"sku":"pen","quantity":3}]}'


def test_the_values_of_a_dictionary_are_copied():
    lines = {1: Line(sku="pen", quantity=1), 2: Line(sku="pen", quantity=2)}
    assert WRITES["patch"](Cart, lines.values()) == b'{"lines":[{"sku":"pen","quantity":3}]}'
    assert lines[1].quantity == 1


def refuse(*arguments):
    raise RuntimeError("not supported")


@pytest.mark.parametrize("method", ["__setitem__", "__copy__", "clear"])
def test_a_list_that_cannot_be_changed_or_copied_is_written(method):
    lines = type("Lines", (list,), {method: refuse})([Line(sku="pen", quantity=1)])
    assert WRITES["patch"](Cart, lines) == b'{"lines":[{"sku":"pen","quantity":1}]}'


def test_an_object_that_is_compared_by_identity_is_written():
    euro = type("Currency", (), {})()
    currency = Annotated[Any, PlainValidator(lambda _: euro), PlainSerializer(lambda _: "EUR")]
    model = create_model("Holder", it=Annotated[list[currency], AfterValidator(lambda found: found[:1])])
    assert patch_of(model, {"it": [euro, euro]}).applied_to(b"key", b'{"it":[]}') == b'{"it":["EUR"]}'


class Pair(NamedTuple):
    it: list


@dataclass(frozen=True, slots=True)
class Slotted:
    it: list = field(default_factory=list)


@attrs.frozen
class Attributed:
    it: list


class Frozen(msgspec.Struct, frozen=True):
    it: list


class Open(BaseModel, extra="allow", frozen=True):
    _private: Any = None


@pytest.mark.parametrize(
    "around",
    [
        *(Pair, Slotted, Attributed, Frozen),
        *(lambda it: Open(it=it), lambda it: (it,), lambda it: deque([it]), lambda it: OrderedDict(it=it)),
    ],
)
def test_a_copy_shares_nothing_that_can_change(around):
    inner = [bytearray(b"a")]
    value = around(inner)
    before, other = copy.deepcopy(value), detached(value)
    inner[0] += b"b"
    assert (type(other), other) == (type(value), before)


def test_a_copy_shares_what_private_attributes_refer_to():
    """It may be a service with a large cache, or one whose copy would close a connection when it is deleted."""
    service = PlainLine("pen", 1)
    for value in Open(), PlainLine("ink", 1):
        value._private = [service]
        other = detached(value)
        assert other._private.pop() is service
        assert value._private == [service]


def test_an_object_that_is_its_own_copy_is_left_alone():
    @dataclass
    class Registry:
        names: list

        def __copy__(self):
            return self

    registry = Registry(names := ["pen"])
    assert detached(registry).names is names


def test_objects_that_copy_their_own_members_are_not_mixed_up():
    """The list that one `__copy__` has made must not be freed, or that of the next one gets its `id`."""

    @dataclass
    class Folder:
        name: str
        folders: list

        def __copy__(self):
            return Folder(self.name, self.folders[:])

    tree = Folder("leaf", [])
    for name in "abcdefgh":
        tree = Folder(name, [tree])
    assert repr(detached(tree)) == repr(tree)


def test_a_copy_keeps_a_cycle_of_any_length():
    first = last = []
    for _ in range(2_000):
        last.append(last := [])
    last.append(first)
    start = found = detached(first)
    for _ in range(2_001):
        found = found[0]
    assert found is start is not first
