"""A computed field that an index needs is stored with each write, and never read back (P18, P21)."""

import json
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property
from typing import Annotated, ClassVar
from uuid import UUID, uuid4

import pytest
from model.cluster import client_of
from pydantic import BaseModel, ConfigDict, Field, PlainSerializer, RootModel, computed_field, model_validator
from pydantic.alias_generators import to_camel
from support.virtual_time import virtual_time

from ringhold import Conflict, DuplicateValue, Index, MigrationFailed, ModelMismatch, Set


def post_model(extra="ignore"):
    class Post(BaseModel):
        model_config = ConfigDict(extra=extra, alias_generator=to_camel, validate_by_name=True)
        __indexes__: ClassVar = (
            Index("by_slug", "url_slug", unique=True, filter={"is_public": True}),
            Index("by_score", "score"),
        )

        title: str
        likes: int = 0
        tags: list[str] = Field(default_factory=list)

        @computed_field
        @cached_property
        def url_slug(self) -> str:
            return self.title.lower().replace(" ", "-")

        @computed_field(alias="rank")
        @property
        def score(self) -> int:
            return self.likes + 10 * len(self.tags)

        @computed_field
        @property
        def is_public(self) -> bool:
            return "draft" not in self.tags

        @computed_field
        @property
        def length(self) -> int:
            return len(self.title)

    return Post


async def keys_of(results):
    return [each.key async for each in results]


async def stored(client, key):
    return json.loads((await client.get(key)).value)


@pytest.mark.long
@pytest.mark.parametrize("extra", ["ignore", "forbid", "allow"])
@virtual_time
async def test_each_kind_of_write_stores_the_present_values(extra):
    model = post_model(extra)

    def renamed(post):
        assert post.url_slug, "now it is cached"
        post.title = "Third One"
        return post

    async with client_of() as client:
        posts = client.collection(model, prefix="p/", key_type=int)
        await posts.ensure_indexes()
        writes = [
            (lambda: posts.patch(1, {"title": "A B"}, upsert=True), "a-b", 0),
            (lambda: posts.patch(1, add={"likes": 2}), "a-b", 2),
            (lambda: posts.patch(1, append={"tags": ["x"]}), "a-b", 12),
            (lambda: posts.patch_matches({"url_slug": "a-b", "is_public": True}, {"title": "C"}), "c", 12),
            (lambda: posts.query({}, allow_scan=True).patch(maximum={"likes": 5}), "c", 15),
            (lambda: posts.query({}, order_by="-score").patch_first({"title": "E"}, add={"likes": 1}), "e", 16),
            (lambda: posts.query({"score": 16}).patch_first(add={"likes": -1}), "e", 15),
            (lambda: posts.update(1, renamed), "third-one", 15),
            (lambda: posts.transaction(lambda txn: txn.patch(1, remove={"tags": ["x"]})), "third-one", 5),
            (lambda: posts.migrate(lambda document: document.update(likes=7)), "third-one", 7),
            (lambda: posts.batch([Set(1, renamed(model(title="D")))]), "third-one", 0),
        ]
        for write, slug, score in writes:
            await write()
            document = await stored(client, "p/1")
            assert (document["urlSlug"], document["rank"], "length" in document) == (slug, score, False)
            assert await keys_of(posts.find("by_slug", slug)) == await keys_of(posts.find("by_score", score)) == [1]
            assert not (await posts.get(1)).value.model_extra
            assert await posts.check() == []
        with pytest.raises(ModelMismatch, match="score is computed"):
            await posts.patch(1, add={"score": 1})


@pytest.mark.long
@virtual_time
async def test_filters_orders_and_measures_with_and_without_an_index():
    model = post_model()
    async with client_of() as client:
        posts = client.collection(model, prefix="p/", key_type=int)
        await posts.ensure_indexes()
        await posts.batch([Set(n, model(title="x" * n, likes=likes)) for n, likes in [(1, 20), (2, 9), (3, 100)]])
        assert await keys_of(posts.query(order_by="-score")) == [3, 1, 2]
        assert (await posts.query({"score": {"$gt": 10}}).explain()).index == "by_score"
        assert await keys_of(posts.query({"length": {"$gte": 3}}, allow_scan=True)) == [3]
        measures = {"score": {"$sum": "score"}, "longest": {"$max": "length"}}
        assert dict((await posts.aggregate(measures, allow_scan=True)).total.values) == {"score": 129, "longest": 3}
        with pytest.raises(ModelMismatch, match="stored only if an index of the model has it"):
            posts.query(order_by="length")
        with pytest.raises(DuplicateValue):
            await posts.set(4, model(title="X"))
        await posts.set(4, model(title="X", tags=["draft"]))
        with pytest.raises(DuplicateValue):
            await posts.patch(4, remove={"tags": ["draft"]})
        assert await posts.delete_matches("by_score", 9) == 1


@virtual_time
async def test_missing_and_outdated_values_are_found_and_mended_and_select_no_delete():
    async with client_of() as client:
        posts = client.collection(post_model("forbid"), prefix="p/")
        await client.set("p/old", '{"title": "Old"}')
        await client.set("p/same", '{"title": "OLD"}')
        await client.set(
            "p/stale", '{"title": "S", "tags": ["draft"], "urlSlug": "s", "rank": 1, "isPublic": true, "likes": 0}'
        )
        with pytest.raises(Conflict, match=r"queries would miss records.* call migrate"):
            await posts.ensure_indexes()
        await posts.ensure_indexes(check_records=False)
        assert len(await keys_of(posts.scan())) == 3
        assert await posts.count(filter={"score": 10}) == 1
        problems = [(each.field, each.index) for each in await posts.check() if each.key == b"stale"]
        assert problems == [("is_public", "by_slug"), ("score", "by_score")]
        for read in (
            lambda: keys_of(posts.query({"score": 1})),
            lambda: keys_of(posts.find("by_score", 1)),
            lambda: keys_of(posts.find("by_slug", "s")),
            lambda: posts.count_matches("by_score", 1),
            lambda: posts.count_by_value("by_score"),
        ):
            with pytest.raises(ModelMismatch, match="not stored with its current value"):
                await read()
        with pytest.raises(ModelMismatch, match="not stored with its current value"):
            await posts.query(order_by="score").first()
        assert await posts.delete_matches("by_score", 1) == await posts.delete_matches("by_slug", "s") == 0
        with pytest.raises(MigrationFailed, match="unique index") as failure:
            await posts.migrate()
        (duplicate,) = failure.value.progress.problems
        await posts.delete(duplicate.key)
        assert await posts.check() == []
        assert (await posts.migrate()).rewritten == 0
        assert await keys_of(posts.find("by_score", 10)) == [b"stale"]


@virtual_time
async def test_sorts_and_transactions_with_typed_keys():
    class Job(BaseModel):
        __indexes__: ClassVar = (Index("by_cost", "team", "cost"),)

        team: str = "a"
        hours: int

        @computed_field
        @property
        def cost(self) -> int:
            return 10 * self.hours

    async def raise_the_cheapest(txn):
        cheapest = await txn.query(order_by="cost").first()
        await txn.patch(cheapest.key, add={"hours": 5})
        txn.set(3, Job(hours=4))
        assert await txn.query({"cost": {"$gt": 30}}).count() == 2
        assert await keys_of(txn.query(order_by=["-cost", "hours"])) == [0, 3, 10]
        return await keys_of(txn.query({"team": "a", "cost": {"$gte": 20}}, order_by="cost"))

    async with client_of() as client:
        whole = client.collection(Job, prefix="j/", shard_key="team", key_type=int)
        await whole.ensure_indexes()
        jobs = whole.shard("a")
        await jobs.batch([Set(0, Job(hours=1)), Set(10, Job(hours=2))])
        assert await jobs.transaction(raise_the_cheapest) == [10, 3, 0]
        assert await keys_of(jobs.query(order_by=["-cost", "hours"], offset=1, allow_scan=True)) == [3, 10]
        patched = await jobs.query({}, order_by=["-cost", "hours"], allow_scan=True).patch_first({"hours": 0})
        assert (patched.key, patched.value.cost, await whole.check()) == (0, 0, [])
        await client.patch(jobs.key(3), {"hours": 9})
        with pytest.raises(ModelMismatch, match="not stored with its current value"):
            await jobs.transaction(lambda txn: txn.query({"team": "a", "cost": 40}).first())
        assert [each.index for each in await jobs.check()] == ["by_cost"]
        await whole.migrate()
        assert await jobs.transaction(lambda txn: keys_of(txn.query({"cost": 90}))) == [3]


class Line(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)

    price: Decimal
    count: int = 1

    @computed_field
    @property
    def total(self) -> Decimal:
        return self.price * self.count


NESTED = tuple(Index(each, f"{each}.total") for each in ("first", "lines", "named.a"))


class Cart(BaseModel):
    __indexes__: ClassVar = NESTED

    first: Line
    lines: list[Line]
    named: dict[str, Line]


@dataclass
class PlainCart:
    __indexes__ = NESTED[:2]

    first: Line
    lines: list[Line]


@pytest.mark.long
@pytest.mark.parametrize("model", [Cart, PlainCart])
@virtual_time
async def test_those_of_nested_models(model):
    async with client_of() as client:
        carts = client.collection(model, prefix="c/")
        await carts.ensure_indexes()
        named = {"named": {"a": Line(price=5)}} if model is Cart else {}
        await carts.set("1", model(first=Line(price=2), lines=[Line(price=3), Line(price=4)], **named))
        await carts.patch("1", {"first.count": 5}, append={"lines": [Line(price=10, count=2)]})
        await carts.patch("1", remove_where={"lines": {"total": 3}})
        for name, total, count in [("first", 10, 1), ("first", 2, 0), ("lines", 20, 1), ("lines", 3, 0)]:
            assert await carts.count_matches(name, Decimal(total)) == count
        if named:
            await carts.patch("1", add={"named.a.count": 1})
            assert await carts.count_matches("named.a", Decimal(10)) == 1
        assert await carts.check() == []


def computing(function, kind, **options):
    namespace = {"__annotations__": {"size": int}, "__indexes__": (Index("by_it", "it"),)}
    it = computed_field(property(function), return_type=kind, **options)
    return type("Thing", (BaseModel,), namespace | {"it": it})


@pytest.mark.long
@pytest.mark.parametrize(
    ("function", "kind", "problem"),
    [
        (lambda _: uuid4(), UUID, "new value at each read"),
        (lambda it: 1 / it.size, float, "division by zero"),
        (lambda _: float("nan"), float | None, "stored as null"),
        (lambda _: None, int, "stored as null"),
    ],
)
@virtual_time
async def test_a_value_that_no_index_can_have_refuses_the_write(function, kind, problem):
    model = computing(function, kind)
    async with client_of() as client:
        things = client.collection(model, prefix="t/")
        with pytest.raises(ModelMismatch, match=problem):
            await things.set("1", model(size=0))
        await client.set("t/1", '{"size": 0}')
        assert [each.field for each in await things.check()] == ["it"]


@pytest.mark.long
@virtual_time
async def test_a_validator_that_reads_the_stored_value_can_not_change_the_object():
    class Person(BaseModel):
        __indexes__: ClassVar = (Index("by_name", "name"),)

        first: str
        last: str

        @model_validator(mode="before")
        @classmethod
        def split(cls, given):
            parts = given["name"].split(" ", 1) if "name" in given else ()
            return given | dict(zip(("first", "last"), parts, strict=False))

        @computed_field
        @property
        def name(self) -> str:
            return f"{self.first} {self.last}"

    async with client_of() as client:
        people = client.collection(Person, prefix="p/")
        await client.set("p/1", '{"name": "Ann Lee"}')
        await people.patch("1", {"last": "Kim"})
        assert await stored(client, "p/1") == {"first": "Ann", "last": "Kim", "name": "Ann Kim"}
        with pytest.raises(ModelMismatch):
            await people.patch("1", {"first": "Ann Marie"})


def holding(kind):
    return type("Box", (BaseModel,), {"__annotations__": {"part": kind}, "__indexes__": (Index("i", "part.total"),)})


@pytest.mark.long
@virtual_time
async def test_declarations_that_could_not_be_kept_right_are_refused():
    refused = {
        "serializer": computing(lambda _: 1, Annotated[int, PlainSerializer(str)]),
        "name of another field": computing(lambda _: 1, int, alias="size"),
        "union": holding(Line | RootModel[int]),
        "set": holding(frozenset[Line]),
    }
    async with client_of() as client:
        for problem, model in refused.items():
            with pytest.raises(ModelMismatch, match=problem):
                client.collection(model, prefix="t/")
        model = post_model()
        with pytest.raises(ModelMismatch, match="is computed"):
            client.collection(model, prefix="t/", shard_key="url_slug")
        client.collection(model, prefix="t/")
        model.__indexes__ = (Index("by_length", "length"),)
        with pytest.raises(ModelMismatch, match="since its first use"):
            client.collection(model, prefix="t/")
