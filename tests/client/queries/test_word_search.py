"""An index with `:words` gives what a scan gives, and serves nothing but `$words` (P19)."""

import asyncio
import random
from contextlib import asynccontextmanager
from contextvars import Context
from dataclasses import dataclass, field

import pytest
from model import filters
from model.cluster import client_of, replaced
from pydantic import AliasChoices, BaseModel, Field
from support.shortcuts import eager_shortcuts, forced_ways
from support.virtual_time import virtual_time

from ringhold import Codec, Delete, Increment, Index, InvalidRequest, ModelMismatch, Set, Unsupported
from ringhold.core.wire.commands import RESENT_MARK

pytestmark = pytest.mark.long

LONG = "x" * 40
WORDS = ["jam", "JAM", "printer", "tray", "Straße", "strasse", "北", "京", LONG + "a", LONG + "b"]
INDEXES = [
    *[["title:words"], ["state", "title:words"], ["title:words", "-n"], ["tags", "title:words", "n"]],
    *[["notes.text:words"], ["notes.by", "notes.text:words"], ["title.0:words"], ["title"], ["state"], ["n"]],
]
JAM = {"title": {"$words": "jam"}}


async def keys_of(records):
    return [each.key async for each in records]


def phrase(rng, low=0, high=3):
    return rng.choice([" ", ", "]).join(rng.choices(WORDS, k=rng.randint(low, high)))


def ticket(rng):
    title = rng.choice([phrase(rng)] * 4 + [[phrase(rng), phrase(rng)], [[phrase(rng)], 5], 5, None, []])
    notes = [{"by": rng.choice("ab"), "text": phrase(rng)} for _ in range(rng.randrange(3))]
    whole = {"title": title, "state": rng.choice("ab"), "n": rng.randrange(5), "tags": ["a", rng.choice("bc")]}
    return {name: value for name, value in (whole | {"notes": notes}).items() if rng.random() < 0.9}


def condition(rng):
    search = {"$words": phrase(rng, 1)}
    return rng.choice([
        *[{"title": search}] * 4,
        *[{path: search} for path in ("title.0", "notes.text")],
        *[{"title": each} for each in ({"$not": search}, {"$elemMatch": search}, {"$exists": False}, {"$ne": None})],
        *[{"title": each} for each in ("jam", {"$gte": "j"}, {"$prefix": "p"}, search | {"$lt": "q"})],
        {"$and": [{"title": search}, {"title": {"$words": phrase(rng, 1)}}], "title.0": {"$exists": False}},
        {"notes": {"$elemMatch": {"by": "a", "text": search}}},
        {"notes.by": "a", "notes.text": search},
        *[{"state": "a"}, {"state": {"$in": ["a", "b"]}}, {"state": {"$ne": None}}, {"tags": "b"}, {"n": {"$gt": 1}}],
    ])  # fmt: skip


def any_filter(rng):
    def conjunction():
        return {name: test for _ in range(rng.randint(1, 2)) for name, test in condition(rng).items()}

    return {"$or": [conjunction(), conjunction()]} if rng.random() < 0.2 else conjunction()


@pytest.mark.parametrize("seed", [0, 1, *[pytest.param(each, marks=pytest.mark.exhaustive) for each in range(2, 24)]])
@pytest.mark.filterwarnings("ignore:.*got no entries")
@virtual_time
async def test_generated_searches_give_what_the_model_gives_in_every_way(seed):
    """Half of the indexes are built, and the others kept up by the writes."""
    rng = random.Random(seed)
    records = {b"%d" % number: ticket(rng) for number in range(60)}
    if seed % 4 == 3:  # leaders combine the conditions on a field in which no record has several entries
        records = {key: each | {"title": rng.choice([*WORDS, ""])} for key, each in records.items()}
    served = 0
    async with client_of(1 + seed % 2 * 2, seed) as client:
        view = client.namespace("t/").with_codec("json")
        for number, fields in enumerate(rng.sample(INDEXES, 6)):
            await view.create_index(f"i{number}", fields=fields, filter=JAM if rng.random() < 0.15 else None)
            if number == 2:
                await view.set_many(records)
        for _ in range(40):
            wanted, order = any_filter(rng), rng.choice([None, None, "-n", "state"])
            expected = {key for key, each in records.items() if filters.holds(wanted, each)}
            numbers = [records[key]["n"] for key in expected if "n" in records[key]]
            for mode in (forced_ways(rng, 1), eager_shortcuts()):
                with mode:
                    found = await keys_of(query := view.query(wanted, order_by=order, allow_scan=True, page_size=7))
                    assert sorted(found) == sorted(expected), (wanted, order)
                    assert await query.count() == len(expected), wanted
            if order == "-n":
                assert [records[key]["n"] for key in found[: len(numbers)]] == sorted(numbers, reverse=True)
            totals = await view.query(wanted, allow_scan=True).aggregate({"top": {"$max": "n"}})
            assert totals.total["top"] == max(numbers, default=None), wanted
            served += "$words" in str(wanted) and bool((await query.explain()).index)
    assert served


@pytest.mark.parametrize(
    ("fields", "wanted"),
    [
        (["title:words"], {"title": {"$words": "printer x7"}}),
        (["state", "title:words"], {"state": "open", "title": {"$words": "printer x7"}}),
        (["title:words", "-n"], {"title": {"$words": "printer x7"}}),
        (["title:words"], {"$or": [{"title": {"$words": "printer x7"}}, {"title": {"$words": "unknown"}}]}),
        (["notes.text:words"], {"notes": {"$elemMatch": {"text": {"$words": "printer x7"}}}}),
    ],
)
@virtual_time
async def test_a_search_reads_about_the_records_of_its_rarest_word(fields, wanted):
    """The plan has the longer word, which is in every record."""
    async with client_of() as client:
        view = client.namespace("t/").with_codec("json")
        await view.create_index("i", fields=fields)
        titles = [f"Printer x{number % 100}" for number in range(600)]
        await view.set_many({
            str(n): {"title": each, "notes": [{"text": each}], "state": "open", "n": n} for n, each in enumerate(titles)
        })  # fmt: skip
        assert len(await keys_of(view.query(wanted))) == 6
        assert (await view.query(wanted).explain()).examined < 60


@virtual_time
async def test_an_index_of_words_serves_nothing_else():
    async with client_of() as client:
        view = client.namespace("t/").with_codec("json")
        await view.create_index("by_words", fields=["title:words"])
        await view.create_index("by_state", fields=["n", "title:words"])
        await view.set_many({"a": {"title": "b z", "n": 2}, "b": {"title": "c", "n": 1}, "c": {"title": "!", "n": 3}})
        for wanted in (
            {"title": "c"},
            {"title": {"$gte": ""}},
            {"title": {"$ne": None}},
            {"n": 3},
            {"n": {"$ne": None}},
        ):
            with pytest.raises(InvalidRequest, match="no index serves"):
                await view.query(wanted).count()
        with pytest.raises(InvalidRequest, match=r"serves only filters with \$words on title.*--field title$"):
            await view.query({"title": "c"}).count()
        assert await keys_of(view.query(order_by="-title")) == [b"b", b"a", b"c"]
        assert await keys_of(view.query(order_by="-n")) == [b"c", b"a", b"b"]
        for path, top in (("title", "c"), ("n", 3)):
            assert (await view.query(allow_scan=True).aggregate({"top": {"$max": path}})).total["top"] == top
        for call, problem in (
            (lambda: keys_of(view.find("by_words", "c")), "serves only a query"),
            (lambda: view.delete_matches("by_words", "c"), "serves only a query"),
            (lambda: view.watch(index=("by_words", "c")), "serves only a query"),
            (lambda: keys_of(view.query(order_by="title:words")), "only for an index"),
            (lambda: view.query(JAM).aggregate({"top": {"$max": "title:words"}}), "only for an index"),
            (lambda: view.query(JAM).aggregate({"n": {"$count": {}}}, group_by="title:words"), "only for an index"),
            (lambda: view.patch("a", remove_where={"list": {"$words": "a"}}), r"takes no \$words"),
        ):
            with pytest.raises(InvalidRequest, match=problem):
                await call()


@virtual_time
async def test_an_index_of_words_does_not_keep_another_from_lending_its_reading():
    async with client_of() as client:
        view = client.namespace("t/").with_codec("json")
        await view.create_index("by_words", fields=["code:words"])
        await view.create_index("by_number", fields=["code:number"])
        await view.set("a", {"code": "12"})
        assert await keys_of(view.query({"code": {"$gt": 5}})) == [b"a"]


@virtual_time
async def test_the_advised_index_serves_bulk_changes_and_transactions():
    async with client_of(3) as client:
        view = client.namespace("t/").with_codec("json")
        await view.set_many({"a": {"title": "Paper jam", "to": 1}, "b": {"title": "Pyjama", "to": 1}})
        wanted = JAM | {"to": 1}
        with pytest.raises(InvalidRequest, match=r"--field to --field title:words$"):
            await view.query(wanted).count()
        await view.create_index("i", fields=["to", "title:words"])
        seen = []

        async def note(txn):
            seen.append(sorted(await keys_of(txn.query(wanted, prefix="t/"))))
            if len(seen) == 1:  # the commit must notice this phantom
                await asyncio.create_task(view.set("c", {"title": "jam again", "to": 1}), context=Context())
            txn.set("note", b"x")

        await client.transaction(note)
        assert seen == [[b"t/a"], [b"t/a", b"t/c"]]
        await view.query({"to": 1, "title": {"$words": "again jam"}}).patch({"title": "solved"})
        await view.query(wanted).delete()
        assert await keys_of(view.scan()) == [b"b", b"c"]
        assert await keys_of(view.scan(filter={"title": {"$words": "SOLVED"}})) == [b"c"]


@virtual_time
async def test_long_texts_are_written_together_patched_and_rebuilt():
    """Their entries are beyond the limits of other indexes, for a record and for a request."""
    async with client_of() as client:
        view = client.namespace("t/{one}/").with_codec("json")
        await view.create_index("by_words_of_the_title", fields=["title:words"])
        text = " ".join(f"word{number}" for number in range(5_200))
        await view.set_many({str(number): {"title": text} for number in range(4)})
        await view.patch("0", {"title": f"{text} jam {'y' * 100_000}"})
        await view.create_index("by_n", fields=["n:default=0"])
        await view.rebuild_index("by_words_of_the_title", fields=["title:words:was=name"])
        assert await keys_of(view.query({"title": {"$words": "jam word5199"}})) == [b"0"]


ARTICLE = b'{"title": "%b"}' % b" ".join(b"word%d" % number for number in range(40))


@asynccontextmanager
async def client_with_room_for_three_articles():
    with replaced("ADDED_WORDS_BYTES_MAX", 1_500, "ringhold.node.state.statemachine.derivation"):
        async with client_of(3) as client:
            await client.create_index("i", prefix="t/", fields=["title:words"])
            yield client


@virtual_time
async def test_articles_beyond_the_room_of_a_command_are_all_written():
    async with client_with_room_for_three_articles() as client:
        versions = await client.set_many({f"t/{{{number % 2}}}{number}": ARTICLE for number in range(30)})
        assert versions == [(await client.get(f"t/{{{number % 2}}}{number}")).version for number in range(30)]
        assert await client.query({"title": {"$words": "word39"}}, prefix="t/").count() == 30


@virtual_time
async def test_a_repeated_batch_resends_no_article_twice_and_none_out_of_order():
    async with client_with_room_for_three_articles() as client:
        writes = [Set(f"t/{{a}}{number}", ARTICLE) for number in range(10)]
        operations = [*writes, Set("t/{a}8", ARTICLE), Delete("t/{a}9"), Increment("{a}n")]
        first, again = [await client.batch(operations, request_id=b"id", raise_on_error=False) for _ in range(2)]
        assert list(map(str, first)) == list(map(str, again))
        assert [at for at, each in enumerate(first) if isinstance(each, InvalidRequest)] == [9]
        assert first[8] < first[10] == (await client.get("t/{a}8")).version
        assert not await client.exists("t/{a}9")
        with pytest.raises(InvalidRequest, match="needs several requests"):  # the ID in the InDoubt of a resent write
            await client.batch([Increment("{a}n")], request_id=bytes(16) + RESENT_MARK)


@virtual_time
async def test_nothing_takes_words_while_a_node_may_be_of_an_earlier_release():
    with replaced("FEATURE_LEVEL", 9, "simulation.world.machines"):
        async with client_of() as client:
            view = client.namespace("t/").with_codec("json")
            await view.create_index("i", fields=["n"])
            await view.set("a", {"n": 1, "title": "jam"})
            query = view.query(JAM | {"n": 1})
            for call in (
                lambda: keys_of(query),
                query.count,
                query.delete,
                lambda: query.patch({"n": 2}),
                lambda: query.patch_first({"n": 2}),
                lambda: query.aggregate({"top": {"$max": "n"}}),
                lambda: keys_of(view.scan(filter=JAM)),
                lambda: keys_of(view.find("i", 1, filter=JAM)),
                lambda: view.delete_matches("i", 1, filter=JAM),
                lambda: client.delete_range(prefix="t/", filter=JAM),
                lambda: client.transaction(lambda txn: keys_of(txn.query(JAM | {"n": 1}, prefix="t/"))),
                lambda: view.create_index("other", fields=["title:words"]),
                lambda: view.create_index("other", fields=["n"], filter=JAM),
                lambda: view.rebuild_index("i", fields=["title:words"]),
            ):
                with pytest.raises(Unsupported, match="needs feature level 10"):
                    await call()


class Note(BaseModel):
    text: str = Field("no text", validation_alias=AliasChoices("text", "body"))


class Ticket(BaseModel):
    title: str = Field("New ticket", validation_alias=AliasChoices("title", "subject"))
    tenant: str = "a"
    labels: list[str] = []
    notes: list[Note] = []
    n: int = 0

    __indexes__ = (
        Index("by_title", "title:words"),
        Index("by_labels", "labels:words", "-n"),
        Index("by_notes", "notes.text:words"),
    )


STORED = {
    "new": {"title": "Paper jam", "labels": ["second floor", "urgent"], "n": 1},
    "old": {"subject": "JAM in the new printer", "labels": ["floor urgent", "second"], "n": 2},
    "bare": {},
    "noted": {"title": "!", "notes": [{"text": "called back"}, {"body": "toner"}, {}]},
}


@pytest.mark.parametrize("kind", ["collection", "view"])
@virtual_time
async def test_a_model_is_searched_with_its_defaults_and_former_names(kind):
    async with client_of() as client:
        await client.namespace("t/").with_codec("json").set_many(STORED)
        if kind == "view":
            tickets = client.namespace("t/").with_codec(Codec.json(Ticket))
            for index in Ticket.__indexes__:
                await tickets.create_index(index.name, fields=index.fields)
        else:
            tickets = client.collection(Ticket, prefix="t/")
            await tickets.ensure_indexes()
            assert not await tickets.check()
            with pytest.raises(ModelMismatch, match=r"serves only query\(\)"):
                await keys_of(tickets.find("by_title", "jam"))
        for wanted, expected in [
            (JAM, "new old"),
            ({"title": {"$words": "new"}}, "bare old"),
            ({"title": {"$words": "jam", "$not": {"$words": "paper"}}}, "old"),
            ({"labels": {"$words": "second urgent"}}, "new old"),
            ({"labels": {"$elemMatch": {"$words": "second floor"}}}, "new"),
            ({"notes.text": {"$words": "toner called text"}}, "noted"),
            ({"notes": {"$elemMatch": {"text": {"$words": "toner called"}}}}, ""),
            ({"$or": [{"title": {"$words": "paper"}}, {"notes.text": {"$words": "toner"}}]}, "new noted"),
        ]:
            found = await keys_of(tickets.query(wanted))
            assert sorted(it if isinstance(it, str) else it.decode() for it in found) == expected.split(), wanted
            assert await tickets.query(wanted).count() == len(found)
        query = tickets.query({"labels": {"$words": "urgent"}}, order_by="-n")
        assert [each.value.n async for each in query] == [2, 1]
        with pytest.raises(InvalidRequest, match="no index serves"):
            await tickets.query({"title": "Paper jam"}).count()
        with pytest.raises(InvalidRequest, match='"tenant:words"'):
            await tickets.query({"tenant": {"$words": "a"}}).count()
        with pytest.raises(ModelMismatch, match="has no words"):
            await tickets.query({"n": {"$words": "1"}}).count()
        with pytest.raises(ModelMismatch, match="name one of its fields"):
            await tickets.query({"notes": {"$words": "toner"}}, allow_scan=True).count()


@dataclass
class Post:
    tenant: str
    title: str
    tags: list[str] = field(default_factory=list)

    __indexes__ = (Index("search", "tenant", "title:words"),)


@virtual_time
async def test_a_shard_searches_through_the_index_with_its_key():
    async with client_of() as client:
        posts = client.collection(Post, prefix="p/", shard_key="tenant")
        await posts.ensure_indexes()
        for tenant in "ab":
            titles = {str(number): Post(tenant, f"post {number}") for number in range(30)}
            await posts.shard(tenant).set_many(titles | {"x": Post(tenant, "Jam"), "y": Post(tenant, "")})
        query = posts.shard("a").query(JAM)
        assert [each.value async for each in query] == [Post("a", "Jam")]
        assert (await query.explain()).examined == 1
        assert await posts.shard("a").query().count() == await posts.shard("a").query({"tenant": "a"}).count() == 32
        assert await posts.shard("a").query({"title": ""}).count() == 1
