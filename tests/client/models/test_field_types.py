"""Each annotation is understood, or refused with its reason. As text, the larger value of each pair comes first."""

import builtins
import collections
import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address
from typing import Annotated, Any, Final, Literal, NamedTuple, NewType, Self, TypedDict, TypeVar
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest
from model.cluster import client_of
from pydantic_core import MISSING
from support.virtual_time import virtual_time

from ringhold import Between, Index, ModelMismatch

frozendict = getattr(builtins, "frozendict", dict)


@dataclass
class Box[T]:
    v: T


class StructBox[T](msgspec.Struct):
    v: T


class ModelBox[T](pydantic.BaseModel):
    v: T


@pydantic.dataclasses.dataclass
class CheckedBox[T]:
    v: T


class DictBox[T, Other](TypedDict):
    v: T
    other: Other


class DecimalDict(DictBox[Decimal, str]):
    pass


@attrs.define
class AttrsBox:
    v: Decimal


class Pair(NamedTuple):
    v: Decimal
    name: str = ""


class Rights(enum.Flag):
    READ = 1
    WRITE = 8
    OWN = 16


class Level(enum.IntEnum):
    LOW = 9
    HIGH = 10


Size = enum.Enum("Size", {"SMALL": 9, "LARGE": 10})
type Price = Decimal
type Maybe[T] = T | None
type Nested = int | list[Nested]
Constrained = TypeVar("Constrained", int, Decimal)
Defaulted = TypeVar("Defaulted", default=Decimal)

DECIMALS = Decimal(9), Decimal(10)
TIMES = datetime(2026, 1, 1, 12, tzinfo=timezone(timedelta(hours=5))), datetime(2026, 1, 1, 9, tzinfo=UTC)
MSGSPEC, PYDANTIC = BOTH = "msgspec", "pydantic"


def row(annotation, libraries=BOTH, values=DECIMALS, wrap=None, path="it"):
    libraries = [libraries] if isinstance(libraries, str) else libraries
    return [
        pytest.param(it, annotation, values, wrap or (lambda v: v), path, id=f"{it} {annotation}") for it in libraries
    ]


UNDERSTOOD = [
    *row(Price),
    *row(Maybe[Decimal]),
    *row(NewType("Amount", Decimal)),
    *row(Final[Decimal], MSGSPEC),
    *row(Annotated[Decimal, "euros"]),
    *row(TypeVar("Bound", bound=Decimal)),
    *row(TypeVar("Free"), MSGSPEC, (9, 10)),
    *row(object, MSGSPEC, (9, 10)),
    *row(Literal[9, 10], values=(9, 10)),
    *row(Level, values=tuple(Level)),
    *row(Size, values=tuple(Size)),
    *row(Rights, values=(Rights.READ | Rights.WRITE, Rights.OWN)),
    *row(Decimal | msgspec.UnsetType, MSGSPEC),
    *row(Decimal | MISSING, PYDANTIC),
    *row(datetime | MISSING | None, PYDANTIC, TIMES),
    *row(pydantic.AwareDatetime, PYDANTIC, TIMES),
    *row(pydantic.PositiveInt, PYDANTIC, (9, 10)),
    *row(tuple[Decimal, ...], wrap=lambda v: (v,)),
    *row(frozenset[Decimal], wrap=lambda v: frozenset([v])),
    *row(Sequence[Decimal], wrap=lambda v: [v]),
    *row(collections.deque[Decimal], PYDANTIC, wrap=lambda v: collections.deque([v])),
    *row(Mapping[str, Decimal], wrap=lambda v: {"v": v}, path="it.v"),
    *row(frozendict[str, Decimal], wrap=lambda v: frozendict(v=v), path="it.v"),
    *row(collections.Counter[str], PYDANTIC, (9, 10), lambda v: collections.Counter(v=v), "it.v"),
    *row(Box[Decimal], wrap=Box, path="it.v"),
    *row(Box[datetime], values=TIMES, wrap=Box, path="it.v"),
    *row(Box[Box[Decimal]], wrap=lambda v: Box(Box(v)), path="it.v.v"),
    *row(Box, MSGSPEC, (9, 10), Box, "it.v"),
    *row(StructBox[Decimal], MSGSPEC, wrap=StructBox, path="it.v"),
    *row(ModelBox[Decimal], wrap=lambda v: ModelBox[Decimal](v=v), path="it.v"),
    *row(CheckedBox[Decimal], wrap=CheckedBox, path="it.v"),
    *row(DictBox[Decimal, str], wrap=lambda v: {"v": v, "other": ""}, path="it.v"),
    *row(DecimalDict, MSGSPEC, wrap=lambda v: {"v": v, "other": ""}, path="it.v"),
]


async def filled(client, library, annotation, values, path=None):
    """A collection in which the smaller value has the later key."""
    if library == MSGSPEC:
        model = make_dataclass("Row", [("it", annotation)])
    else:
        model = pydantic.create_model("Row", it=(annotation, ...))
    model.__indexes__ = (Index("by_it", path),) if path else ()
    rows = client.collection(model, prefix="row/")
    await rows.set_many({"2": model(it=values[0]), "1": model(it=values[1])})
    return rows


async def keys(rows, filter, **options):
    return "".join([each.key.decode() async for each in rows.query(filter, allow_scan=True, **options)])


@pytest.mark.long
@pytest.mark.parametrize(("library", "annotation", "values", "wrap", "path"), UNDERSTOOD)
@virtual_time
async def test_an_understood_field_is_filtered_sorted_indexed_and_patched(library, annotation, values, wrap, path):
    low, high = values
    async with client_of() as client:
        rows = await filled(client, library, annotation, [wrap(low), wrap(high)], path)
        for _ in "without", "with the index":
            assert await keys(rows, {path: low}) == "2"
            assert await keys(rows, {path: {"$gt": low}}) == "1"
            assert await keys(rows, {}, order_by=path) == "21"
            await rows.ensure_indexes()
        await rows.patch("2", {path: wrap(high) if path == "it" else high})
        assert (await rows.get("2")).value.it == wrap(high)


SORT, PREFIX = {"filter": {}, "order_by": "it"}, {"filter": {"it": {"$prefix": "1"}}}
INNER = {"filter": {"it.v": 9}}


@pytest.mark.long
@pytest.mark.parametrize(
    ("library", "annotation", "values", "query", "reason"),
    [
        (PYDANTIC, Constrained, DECIMALS, SORT, "does not understand"),
        (PYDANTIC, Defaulted, DECIMALS, PREFIX, "does not understand"),
        (PYDANTIC, Defaulted, DECIMALS, INNER, "does not understand"),
        (PYDANTIC, Decimal | MISSING, DECIMALS, PREFIX, "is not a string"),
        (PYDANTIC, Fraction, [Fraction(9), Fraction(10)], SORT, "not stored in the order of its values"),
        (PYDANTIC, IPv4Address, ["9.0.0.0", "10.0.0.0"], SORT, "not stored in the order of its values"),
        (MSGSPEC, timedelta, [timedelta(9), timedelta(10)], SORT, "not stored in the order of its values"),
        (MSGSPEC, bytes, [b"a", b"z"], SORT, "not stored in the order of its values"),
        (MSGSPEC, Pair, [*map(Pair, DECIMALS)], SORT, "is a named tuple"),
        (MSGSPEC, Pair, [*map(Pair, DECIMALS)], INNER, "is a named tuple.* by its position, 0"),
        (MSGSPEC, AttrsBox, [*map(AttrsBox, DECIMALS)], INNER, "is an attrs class"),
        (MSGSPEC, Box[int], [Box(9), Box(10)], {"filter": {"it.w": 9}}, "has no field 'w'; it has v"),
        (PYDANTIC, pydantic.Json, ["9", "10"], {"filter": {"it": 9}}, r"bare Json.* declare Json\[Any\]"),
        (MSGSPEC, complex, [9j, 10j], SORT, "type complex can't be encoded"),
        (MSGSPEC, range, [range(9), range(10)], SORT, "type range can't be encoded"),
    ],
)
@virtual_time
async def test_a_refusal_gives_its_reason(library, annotation, values, query, reason):
    async with client_of() as client:
        with pytest.raises(ModelMismatch, match=reason):
            await keys(await filled(client, library, annotation, values), **query)


@pytest.mark.long
@pytest.mark.parametrize(
    ("annotation", "values", "filter"),
    [
        (Nested, [[9], [10]], {"it": 9}),
        (pydantic.JsonValue | None, [{"v": "ab"}, "b"], {"it.v": {"$prefix": "a"}}),
        (Defaulted, DECIMALS, {"it": Decimal(9)}),
        (Box[int], [Box(9), Box(10)], {"it": Box(9)}),
        (pydantic.Json[Any], ["9", "10"], {"it": 9}),
        (ZoneInfo, ["UTC", "Asia/Tokyo"], {"it": ZoneInfo("UTC")}),
        (ZoneInfo | None, ["UTC", "Asia/Tokyo"], {"it": {"$ne": "Asia/Tokyo"}}),
        (Pair, [Pair(Decimal(9), "a"), Pair(Decimal(9), "b")], {"it.1": "a"}),
    ],
)
@virtual_time
async def test_a_field_without_an_order_can_be_filtered(annotation, values, filter):
    async with client_of() as client:
        assert await keys(await filled(client, PYDANTIC, annotation, values), filter) == "2"


@virtual_time
async def test_an_index_on_an_unknown_annotation_has_no_ranges():
    async with client_of() as client:
        rows = await filled(client, PYDANTIC, Constrained, (9, 10), "it")
        await rows.ensure_indexes()
        assert [each.key async for each in rows.find("by_it", 9)] == [b"2"]
        with pytest.raises(ModelMismatch, match="does not understand"):
            [each async for each in rows.find("by_it", Between(Decimal(1), Decimal(20)))]


@virtual_time
async def test_a_missing_field_does_not_exist():
    class Member(pydantic.BaseModel):
        banned: str | MISSING = MISSING
        points: int | MISSING = MISSING
        tags: list[str] | MISSING = MISSING
        sponsor: Self | MISSING = MISSING

    class Checked(Member):
        _check = pydantic.model_validator(mode="after")(lambda self: self)

    async with client_of() as client:
        for model in Member, Checked:  # the nodes filter the first, and the client the second
            members = client.collection(model, prefix=f"{model.__name__}/")
            await members.set_many({"1": model(), "2": model(banned="spam", sponsor=model(points=1))})
            assert await keys(members, {"banned": {"$exists": True}}) == "2"
            assert await keys(members, {"banned": {"$exists": False}}) == "1"
            assert await keys(members, {"sponsor.points": 1}) == "2"
            await members.patch("2", {"banned": MISSING, "sponsor": MISSING}, add={"points": 2}, append={"tags": ["a"]})
            assert (await client.get(members.key("2"))).value == b'{"points":2,"tags":["a"]}'


@pytest.mark.parametrize("annotation", [int | MISSING, enum.IntFlag("Mode", "R W")])
@virtual_time
async def test_the_index_that_0_12_declared_still_serves(annotation):
    async with client_of() as client:
        await client.create_index("by_it", prefix="row/", fields=["it"])
        rows = await filled(client, PYDANTIC, annotation, (3, 1), "it")
        await rows.ensure_indexes()
        assert [each.key async for each in rows.query({"it": 3})] == [b"2"]


@virtual_time
async def test_a_generic_dataclass_is_the_model_through_a_subclass():
    class Prices(Box[Decimal]):
        pass

    async with client_of() as client:
        with pytest.raises(TypeError, match=r"generic class Box.* use a subclass"):
            client.collection(Box[Decimal], prefix="box/")
        prices = client.collection(Prices, prefix="box/")
        await prices.set_many({"2": Prices(Decimal(9)), "1": Prices(Decimal(10))})
        assert await keys(prices, {}, order_by="v") == "21"


@virtual_time
async def test_an_annotation_that_only_pydantic_can_evaluate_is_not_sorted_as_text():
    money = Decimal

    @dataclass
    class Line:
        price: "money"
        tax: "Decimal"

    class Cart(pydantic.BaseModel):
        line: Line

    async with client_of() as client:
        carts = client.collection(Cart, prefix="cart/")
        await carts.set_many({key: Cart(line=Line(it, it)) for key, it in zip("21", DECIMALS, strict=True)})
        assert await keys(carts, {}, order_by="line.tax") == "21"
        with pytest.raises(ModelMismatch, match="can't evaluate"):
            await keys(carts, {}, order_by="line.price")


@virtual_time
async def test_the_json_codec_treats_a_frozendict_like_a_dict():
    class Holder(pydantic.BaseModel):
        it: Any

    async with client_of() as client:
        documents = client.with_codec("json")
        for wrap in (lambda it: it), (lambda it: [frozendict(a=it)]), Box, (lambda it: Holder(it=it)):
            for wrong in frozendict({7: 1}), frozendict({7: 1, "7": 2}):
                with pytest.raises(TypeError, match="the key 7 would be read back as a string"):
                    await documents.set("k", wrap(wrong))
            with pytest.raises(TypeError, match="a Decimal would sort"):
                await documents.set("k", wrap(frozendict(price=Decimal(1))))
        await documents.set("k", frozendict(a=frozendict(b=1)))
        await documents.patch("k", frozendict(a=frozendict(c=2)))
        assert await keys(documents, frozendict({"a": frozendict(b=1, c=2)})) == "k"
