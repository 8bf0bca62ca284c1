"""What writes through a model store and refuse, by example. test_model_properties.py draws further models."""

import json
import math
from collections.abc import Sequence
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from itertools import count
from typing import Annotated, Any

import msgspec
import pydantic
import pytest
from pydantic import AfterValidator, AliasChoices, BaseModel, Field, PlainSerializer, SecretStr, create_model
from support.generated_models import REPEATED_HOUR, Card, Cash, Dog, Email, HighPoint, Pet, Point, Revealed, Twin

from ringhold import Codec, InvalidRequest, ModelMismatch
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.unknown_fields import remembered
from ringhold.api.client._collections.writes.patches import ModelPatch
from ringhold.api.client._collections.writes.writer import ModelWriter
from ringhold.core.language.documents.untyped_json import encode_untyped

NOON = datetime(2026, 1, 31, 12, 0, 0, 5, tzinfo=UTC)
Hashed = Annotated[str, AfterValidator(lambda text: f"#{text}")]
Cents = Annotated[int, AfterValidator(lambda euros: euros * 100), PlainSerializer(lambda cents: cents // 100)]


def holding(annotation: Any, default: Any = ...) -> Any:
    return create_model("Holder", it=(annotation, default))


def dataclass_holding(annotation: Any) -> Any:
    return make_dataclass("Holder", [("it", annotation)])


def patch_of(model: type, changes: Any = None, add: Any = None) -> ModelPatch:
    return ModelPatch(writer=ModelWriter(model, "refuse"), changes=changes, amounts=add)


def patched(model: type, stored: Any, changes: Any = None, add: Any = None) -> Any:
    return json.loads(patch_of(model, changes, add).applied_to(b"key", json.dumps(stored).encode()))


@pytest.mark.parametrize(
    ("model", "given", "problem"),
    [
        (holding(Pet), Dog(name="Rex"), "as Pet, not as Dog"),
        (dataclass_holding(Point), HighPoint(1), "HighPoint"),
        (holding(Pet | Twin), Twin(name="Rex"), "as Pet, not as Twin"),
        (holding(float | None), math.inf, "no number inf"),
        (dataclass_holding(float | None), math.nan, "NaN has no form in JSON"),
        (holding(Any), {"deep": [math.inf]}, "no number inf"),
        (holding(SecretStr), SecretStr("hidden"), "add a field_serializer"),
        (holding(Any), SecretStr("hidden"), "add a field_serializer"),
        (holding(Hashed), "hidden", "changes whenever it is written and read"),
        (dataclass_holding(str), NOON, "Expected `str`"),
    ],
)
def test_what_would_not_come_back_is_refused(model, given, problem):
    """By put and by patch, also if losses are allowed. The message has none of the values."""
    writer = ModelWriter(model, "allow")
    patch = ModelPatch(writer=writer, changes={"it": given}, amounts=None)
    with pytest.raises(ModelMismatch, match=f"field 'it.*{problem}") as caught:
        writer.encode(model(it=given))
    assert "hidden" not in str(caught.value)
    assert patch.for_cluster() is None
    with pytest.raises(ModelMismatch):
        patch.applied_to(b"key", b"{}")


class Tabby(Pet):
    """It has no further field."""


@pytest.mark.parametrize(
    ("value", "stored", "reason"),
    [
        (holding(int, Field(0, exclude=True))(it=1), {}, "it is excluded"),
        (holding(Annotated[float, PlainSerializer(round)])(it=1.25), {"it": 1}, "its serializer"),
        (holding(dict[str, Any])(it={"day": NOON.date()}), {"it": {"day": "2026-01-31"}}, "no type"),
        (dataclass_holding(dict)({"pair": (1, 2)}), {"it": {"pair": [1, 2]}}, "as a list"),
        (holding(Sequence[int])(it=(1, 2)), {"it": [1, 2]}, "as a list"),
        (holding(Pet)(it=Tabby(name="Tom")), {"it": {"name": "Tom"}}, "the class Tabby is not stored"),
    ],
)
def test_a_loss_that_the_model_declares_is_refused_unless_it_is_allowed(value, stored, reason):
    """A collection and a typed codec agree."""
    model = type(value)
    for encode in ModelWriter(model, "allow").encode, Codec.json(model, on_loss="allow").encode:
        assert json.loads(encode(value)) == stored
    for encode in ModelWriter(model, "refuse").encode, Codec.json(model).encode:
        with pytest.raises(ModelMismatch, match=f'field .it.*{reason}.* on_loss="allow"'):
            encode(value)
    with pytest.raises(InvalidRequest, match="on_loss is 'refuse' or 'allow'"):
        ModelWriter(model, "warn")


@pytest.mark.parametrize(
    ("kind", "value", "problem"),
    [
        (Secretive := holding(SecretStr), Secretive(it="hidden"), "add a field_serializer"),
        (list[Pet], [Dog(name="Rex")], "as Pet, not as Dog"),
        (holding(Hashed), {"it": "hidden"}, "changes whenever it is written and read"),
        (date | None, "soon", r"does not fit datetime.date \| None"),
        (dict[str, Any], {"day": NOON}, "no type"),
    ],
)
def test_a_codec_refuses_what_would_not_come_back(kind, value, problem):
    with pytest.raises(ModelMismatch, match=problem):
        Codec.json(kind).encode(value)


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        (holding(Revealed), {"it": "shown"}, b'{"it":"shown"}'),
        (list[Point], [{"x": 1}], b'[{"x":1}]'),
        (tuple[date, float], [NOON.date(), 5], b'["2026-01-31",5]'),
        (dict[int, Decimal], {7: Decimal("1.50")}, b'{"7":"1.50"}'),
        (set[int] | None, {1}, b"[1]"),
    ],
)
def test_a_codec_stores_what_its_type_converts_as_it_is_given(kind, value, stored):
    assert Codec.json(kind).encode(value) == stored


def test_plain_json_stores_a_secret_only_if_a_serializer_reveals_it():
    shown = Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value, when_used="json")]
    assert encode_untyped({"login": holding(shown)(it="key")}) == b'{"login":{"it":"key"}}'
    with pytest.raises(TypeError, match="asterisks"):
        encode_untyped({"login": holding(SecretStr)(it="key")})


@pytest.mark.parametrize("is_excluded", [False, True])
def test_a_field_that_each_read_sets_anew_is_refused_unless_an_edit_leaves_it_to_the_model(is_excluded):
    ticks = count(1)
    generated = Annotated[int, Field(default_factory=lambda: next(ticks), exclude=True)]
    stamped = Annotated[int, AfterValidator(lambda _: next(ticks))]
    model = create_model("Holder", name=str, it=generated if is_excluded else stamped)
    writer, stored = ModelWriter(model, "refuse"), b'{"name":"a"}' if is_excluded else b'{"name":"a","it":0}'
    with pytest.raises(ModelMismatch, match="a new value at each read"):
        writer.encode(model(name="a", it=0))
    given = remembered(stored, value := load_model(model, stored))
    value.name = "b"
    assert json.loads(writer.encode_over(b"key", stored, value, given))["name"] == "b"
    assert patched(model, json.loads(stored), {"name": "b"})["name"] == "b"
    if is_excluded:
        value.it = -1
        with pytest.raises(ModelMismatch, match="a new value at each read"):
            writer.encode_over(b"key", stored, value, given)


@pytest.mark.parametrize(
    ("model", "given", "stored"),
    [
        (holding(int), "5", 5),
        (holding(Annotated[str, AfterValidator(str.lower)]), "ANN", "ann"),
        (holding(Point), {"x": "1"}, {"x": 1, "y": 0}),
        (holding(datetime), REPEATED_HOUR, "2026-10-25T02:30:00+01:00"),
        (dataclass_holding(Decimal), 9.9, "9.9"),
        (dataclass_holding(Decimal), 5, "5"),
        (dataclass_holding(Decimal), Decimal("NaN"), "NaN"),
        (dataclass_holding(date), "2026-01-31", "2026-01-31"),
        (dataclass_holding(tuple[int, ...]), [1], [1]),
        (dataclass_holding(Pet), {"name": "Rex"}, {"name": "Rex"}),
    ],
)
def test_an_assigned_value_is_converted_by_the_model(model, given, stored):
    """No library checks an assignment, so the write does."""
    value = model.model_construct() if issubclass(model, BaseModel) else model(None)
    value.it = given
    assert json.loads(ModelWriter(model, "refuse").encode(value)) == {"it": stored}
    assert patched(model, {"it": stored}, {"it": given}) == {"it": stored}


class User(BaseModel):
    name: str
    login: str = ""

    @pydantic.model_validator(mode="after")
    def derive(self):
        self.login = self.name.casefold()
        return self


class Migrating(BaseModel):
    balance: int

    @pydantic.model_validator(mode="before")
    @classmethod
    def from_points(cls, given):
        return given | {"balance": given["points"]} if "points" in given else given


class Status(Enum):
    NEW = "new"
    OTHER = "other"

    @classmethod
    def _missing_(cls, value):
        return cls.OTHER


class Tolerant(BaseModel):
    status: Status
    count: int = Field(ge=0)


@pydantic.dataclasses.dataclass
class Validated:
    password: Hashed
    digest: bytes
    stock: int = Field(3, ge=0, alias="Stock")


Renamed = holding(int, Field(validation_alias=AliasChoices("points", "it")))
Booking = create_model(
    "Booking", start=int, end=Annotated[int, AfterValidator(lambda end, info: max(end, info.data["start"]))]
)


@pytest.mark.parametrize(
    ("model", "stored", "changes", "add", "expected"),
    [
        (Renamed, {"points": 500, "new": 1}, None, {"it": 1}, {"it": 501, "new": 1}),
        (holding(int, Field(alias="It")), {"it": 500}, None, {"it": 1}, {"It": 501}),
        (Migrating, {"points": 500, "new": 1}, None, {"balance": 1}, {"balance": 501, "new": 1}),
        (User, {"name": "Bob", "login": "bob"}, {"name": "ANN"}, None, {"name": "ANN", "login": "ann"}),
        (Booking, {"start": 1, "end": 5}, {"start": 9}, None, {"start": 9, "end": 9}),
        (holding(Revealed), {"it": "first"}, {"it": "second"}, None, {"it": "second"}),
        (holding(Email), {"it": "a"}, {"it.root": "b"}, None, {"it": "b"}),
        (holding(Email | None), {"it": None}, {"it.root": "b"}, None, {"it": "b"}),
        (holding(Cents), {"it": 5}, None, {"it": 100}, {"it": 6}),
        (holding(int, Field(exclude=True)), {"it": 1}, {"it": 2}, None, {"it": 2}),
        (holding(dict[int, int]), {"it": {"1": 1}}, {"it.2": 5}, {"it.1": 1}, {"it": {"1": 2, "2": 5}}),
        (dataclass_holding(dict[int, int]), {"it": {}}, None, {"it.1": 1}, {"it": {"1": 1}}),
        (holding(Point | None), {"it": None}, {"it.x": 1}, {"it.y": 2}, {"it": {"x": 1, "y": 2}}),
        (holding(Point), {"it": {"x": 1, "z": 3}}, {"it.x": "2"}, None, {"it": {"x": 2, "y": 0, "z": 3}}),
        (holding(Point), {"it": {"x": 1, "z": 3}}, {"it": Point(1)}, None, {"it": {"x": 1, "y": 0, "z": 3}}),
        (holding(int, Field(ge=0)), {"it": "broken"}, {"it": 1}, None, {"it": 1}),
        (Tolerant, {"status": "lost", "count": 1}, None, {"count": 1}, {"status": "lost", "count": 2}),
        (
            Validated,
            {"password": "#a", "digest": "YQ=="},
            None,
            {"stock": 1},
            {"password": "#a", "digest": "YQ==", "stock": 4},
        ),
    ],
)
def test_a_patch_changes_the_loaded_object(model, stored, changes, add, expected):
    """The cluster would get each of these wrong, or is not known to get it right."""
    assert patched(model, stored, changes, add) == expected


@pytest.mark.parametrize(
    ("model", "stored", "changes", "add", "problem"),
    [
        (holding(Card | Cash), {"it": {"kind": "cash"}}, {"it.number": 1}, None, "'it' is a Cash"),
        (holding(list[Point]), {"it": []}, {"it.x": 1}, None, "'it' is a list"),
        (holding(int, Field(strict=True)), {"it": 1}, {"it": "5"}, None, "valid integer"),
        (holding(Any), {"it": "5"}, None, {"it": 1}, "no number to add to"),
        (holding(float), {"it": 1.7e308}, None, {"it": 1.7e308}, "field 'it'"),
        (holding(Decimal), {"it": "1e999999"}, None, {"it": 1}, "no exact value"),
        (Validated, {"password": "", "digest": ""}, None, {"stock": -4}, "greater than or equal to 0"),
    ],
)
def test_a_patch_that_does_not_fit_is_refused(model, stored, changes, add, problem):
    """It is not sent to the cluster either."""
    assert patch_of(model, changes, add).for_cluster() is None
    with pytest.raises(ModelMismatch, match=problem):
        patched(model, stored, changes, add)


@dataclass
class Shop:
    name: str
    place: Point
    visits: int = 0
    note: str | None = None
    items: list[Point] = field(default_factory=list)


@pytest.mark.parametrize("make", [lambda fields: Shop, lambda fields: msgspec.defstruct("Shop", fields)])
def test_plain_shapes_go_to_the_cluster(make):
    """Otherwise a counter that many callers change would be slow."""
    model = make([("name", str), ("place", Point), ("visits", int, 0), ("note", str | None, None)])
    patch = patch_of(model, {"name": "a", "note": None, "place.x": 1}, {"visits": 2})
    assert patch.for_cluster() == (b'{"name":"a","note":null,"place":{"x":1}}', {"visits": 2})


def test_only_plain_pydantic_models_go_to_the_cluster():
    """Code in any field may look at the changed one."""
    plain = create_model(
        "Plain", name=(str, Field(max_length=3)), visits=(int, 0), pet=Pet, url=pydantic.HttpUrl | None
    )
    assert patch_of(plain, {"name": "a", "pet.name": "b"}, {"visits": 1}).for_cluster() is not None
    assert patch_of(plain, {"name": "long"}).for_cluster() is None
    for model, name in ((User, "name"), (Booking, "start"), (Migrating, "balance"), (Renamed, "it")):
        assert patch_of(model, {name: "1"}).for_cluster() is None


@pytest.mark.parametrize(
    ("items", "colours"),
    [
        ([Point(2), Point(1)], ["blue", "red"]),
        ([Point(2), Point(3)], ["blue", None]),
        ([Point(0), Point(1), Point(2)], [None, "red", "blue"]),
        ([Point(1), Point(2, 5)], ["red", None]),
        ([Point(2, 5)], [None]),
    ],
)
def test_unknown_fields_follow_the_elements_of_a_list(items, colours):
    """An element that is equal to none of the earlier ones inherits nothing from the one whose place it takes."""
    elements = [{"x": 1, "colour": "red"}, {"x": 2, "colour": "blue"}]
    stored = json.dumps({"name": "a", "place": {"x": 0, "z": 1}, "items": elements}).encode()
    result = json.loads(
        ModelWriter(Shop, "allow").encode_over(b"key", stored, replace(load_model(Shop, stored), items=items))
    )
    assert ([each.get("colour") for each in result["items"]], result["place"]["z"]) == (colours, 1)


@pytest.mark.parametrize(("name", "spell"), [("id", int), ("_id", str)])
@pytest.mark.parametrize(
    ("lines", "notes"),
    [
        ([(9, 3), (1, 1), (2, 2)], [3, 1, 2]),
        ([(1, 3), (2, 2), (3, 1)], [3, 2, 1]),
        ([(7, 2), (8, 3), (9, 4)], [2, 3, None]),
        ([(1, 1), (2, 7), (3, 3)], [1, None, 3]),
    ],
)
def test_unknown_fields_follow_the_id_of_a_new_object(name, spell, lines, notes):
    line = make_dataclass("Line", [("rank", int), (name, spell)])
    model = dataclass_holding(list[line])
    stored = json.dumps({"it": [{"rank": each, name: spell(each), "note": each} for each in (1, 2, 3)]}).encode()
    result = ModelWriter(model, "refuse").encode_over(
        b"key", stored, model([line(rank, spell(it)) for rank, it in lines])
    )
    assert [each.get("note") for each in json.loads(result)["it"]] == notes


def test_an_element_with_another_id_gets_no_unknown_fields():
    address = make_dataclass("Address", [("id", int), ("city", str)])
    model = dataclass_holding(list[address])
    stored = b'{"it": [{"id": 1, "city": "Rome", "verified": true}]}'
    result = ModelWriter(model, "refuse").encode_over(b"key", stored, model([address(2, "Oslo")]))
    assert json.loads(result) == {"it": [{"id": 2, "city": "Oslo"}]}


def test_a_set_with_many_duplicates_is_not_loaded_once_for_each():
    loads = count()
    model = holding(Annotated[set[int], AfterValidator(lambda numbers: (next(loads), numbers)[1])])
    stored = json.dumps({"it": [*range(100)] * 2}).encode()
    result = ModelWriter(model, "refuse").encode_over(b"key", stored, model(it={*range(1, 100)}))
    assert json.loads(result) == {"it": [*range(1, 100)] * 2}
    assert next(loads) < 100


def test_unknown_fields_follow_elements_that_a_validator_sorts():
    """Their positions in the record are not those in the object."""
    model = holding(Annotated[list[Point], AfterValidator(lambda points: sorted(points, key=lambda each: each.x))])
    stored = b'{"it": [{"x": 2, "colour": "blue"}, {"x": 1, "colour": "red"}]}'
    result = json.loads(ModelWriter(model, "refuse").encode_over(b"key", stored, load_model(model, stored)))
    assert [(each["x"], each["colour"]) for each in result["it"]] == [(2, "blue"), (1, "red")]


Positive = Annotated[int, AfterValidator(abs)]
"""Unlike strings, small numbers have the same order in a set in every process."""
FirstTwo = Annotated[list[int], AfterValidator(lambda numbers: numbers[:2])]
Words = Annotated[list[str], AfterValidator(lambda texts: " ".join(texts).split())]


@pytest.mark.parametrize(
    ("annotation", "stored", "new", "expected"),
    [
        (set[Positive], [-3, 1, -2], {2, 3}, [-3, -2]),
        (set[pydantic.OnErrorOmit[int]], [1, "x", 1, 2, "y"], {2}, ["x", 2, "y"]),
        (list[Status], ["lost", "new", "found"], [Status.NEW, Status.OTHER], ["new", "found"]),
        (list[pydantic.OnErrorOmit[bool]], ["maybe", "yes", "perhaps"], [], []),
        (list[pydantic.OnErrorOmit[bool]], ["maybe", "yes", "no"], [False], ["maybe", "no"]),
        (FirstTwo, [1, 2, 3], [2], [2]),
        (Words, ["a b"], ["a", "b"], ["a b"]),
        (Words, ["a b"], ["a", "b", "c"], ["a", "b", "c"]),
    ],
)
def test_stored_elements_stay_unless_they_would_change_the_new_list(annotation, stored, new, expected):
    model = holding(annotation)
    result = ModelWriter(model, "refuse").encode_over(b"key", json.dumps({"it": stored}).encode(), model(it=new))
    assert json.loads(result) == {"it": expected}


def test_a_patch_with_a_new_value_for_the_list_keeps_skipped_elements_like_an_update():
    model = holding(list[pydantic.OnErrorOmit[int]])
    assert patched(model, {"it": ["x", 1]}, {"it": [1, 2]}) == {"it": ["x", 1, 2]}
    assert patched(model, {"it": ["x", 1]}, {"it": []}) == {"it": []}


def test_the_defaults_of_a_loaded_dataclass_are_written():
    """An index finds only what is stored."""
    loaded = load_model(Shop, b'{"name": "a", "place": {"x": 1}}')
    stored = {"name": "a", "place": {"x": 1, "y": 0}, "visits": 0, "note": None, "items": []}
    assert json.loads(ModelWriter(Shop, "refuse").encode(loaded)) == stored


class Box[Content](BaseModel):
    content: Content


@pytest.mark.parametrize(
    ("annotation", "given", "stored"),
    [
        (Box[int], Box(content=3), 3),
        (Box[int], Box(content="3"), 3),
        (Box[date], {"content": NOON.date()}, "2026-01-31"),
        (Box[Pet], {"content": Pet(name="Rex")}, {"name": "Rex"}),
    ],
)
def test_a_patch_converts_objects_for_a_pydantic_model_in_a_dataclass(annotation, given, stored):
    assert patched(dataclass_holding(annotation | None), {"it": None}, {"it": given}) == {"it": {"content": stored}}


@pytest.mark.parametrize(
    ("annotation", "given"), [(Box[int], Box(content="x")), (Box[Pet], Box(content=Dog(name="Rex")))]
)
def test_a_patch_refuses_a_generic_model_with_other_content(annotation, given):
    with pytest.raises(ModelMismatch, match="field 'it"):
        patched(dataclass_holding(annotation | None), {"it": None}, {"it": given})


def test_a_record_on_which_a_validator_fails_is_replaced_whole():
    """pydantic passes on a KeyError of a validator."""
    model = holding(Annotated[str, AfterValidator(lambda size: {"small": "S", "S": "S"}[size])])
    assert ModelWriter(model, "refuse").encode_over(b"key", b'{"it": "tiny", "old": 1}', model(it="S")) == b'{"it":"S"}'
