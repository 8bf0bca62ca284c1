"""`txn.query` gives what a query gives, with the function's own writes, and its result holds at the commit (P16)."""

import asyncio
import warnings
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count
from typing import ClassVar

import pytest
from model.cluster import client_of, replaced
from simulation.world.machines import PARTITIONS
from support.rivals import as_rival
from support.virtual_time import pass_time, virtual_time

from ringhold import DuplicateValue, Get, Index, InvalidRequest, ModelMismatch, Patch, ReadOnly, Set
from ringhold.api.client._async.turns import AsyncTurn
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.client.operations import CompareRead
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.core.wire.read_tokens import decode_read_token
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

ATTIC = "attic"
NEIGHBOR = next(
    name for name in map(str, count()) if partition_of(name.encode(), PARTITIONS) == partition_of(b"attic", PARTITIONS)
)
"""Another room in the same partition."""
FAR = next(
    name for name in map(str, count()) if partition_of(name.encode(), PARTITIONS) != partition_of(b"attic", PARTITIONS)
)


@dataclass
class Booking:
    __indexes__: ClassVar = (Index("by_end", "room", "end"), Index("by_code", "code", unique=True))

    room: str
    start: int
    end: int
    code: str | None = None
    tags: list[str] = field(default_factory=list)


@asynccontextmanager
async def bookings_in(*, is_indexed=True, nodes=1):
    async with client_of(nodes) as client:
        bookings = client.collection(Booking, prefix="b/", shard_key="room")
        await bookings.ensure_indexes()
        if not is_indexed:
            await client.drop_index("by_end")
        yield bookings


async def fill(bookings, ends, room=ATTIC):
    await bookings.shard(room).batch([Set(f"{end:03}", Booking(room, end - 1, end)) for end in ends])


def overlapping(start, end, room=ATTIC):
    return {"room": room, "end": {"$gt": start}, "start": {"$lt": end}}


async def runs_with(bookings, ask, meanwhile):
    """How often a function runs that asks and writes elsewhere, if `meanwhile` happens before its first commit."""
    results = []

    async def function(txn):
        results.append(await ask(txn))
        txn.of(bookings.client.namespace("")).set("note", "x")
        if len(results) == 1:
            with as_rival():
                await meanwhile()

    await bookings.shard(ATTIC).transaction(function)
    return results


async def ends_of(results):
    return [each.value.end async for each in results]


class TurnOfOwnClient(AsyncTurn):
    """The transactions of one client would wait for each other, and never send commits that lose."""

    async def _wait_in_client(self, keys):
        return False


either_plan = pytest.mark.parametrize("is_indexed", [True, False])


@pytest.mark.parametrize("with_codes", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
@virtual_time
async def test_of_64_overlapping_bookings_one_commits(with_codes):
    """All have found the room free before the first commits. A unique value makes each commit an attempt with parts."""
    async with bookings_in() as bookings:
        barrier = asyncio.Barrier(64)

        async def book(number):
            runs = count()

            async def function(txn):
                is_taken = await txn.query(overlapping(number, number + 100)).exists()
                if not next(runs):
                    await barrier.wait()
                if not is_taken:
                    txn.set(str(number), Booking(ATTIC, number, number + 100, f"c{number}" if with_codes else None))
                return not is_taken

            return await bookings.shard(ATTIC).transaction(function)

        with replaced("AsyncTurn", TurnOfOwnClient):
            assert sum(await asyncio.gather(*map(book, range(64)))) == 1
        assert await bookings.shard(ATTIC).count() == 1


@virtual_time
async def test_rivals_in_one_room_take_turns():
    async with bookings_in() as bookings:
        runs = count()

        async def book_next(txn):
            next(runs)
            last = await txn.query({"room": ATTIC}, order_by="-end").first()
            end = last.value.end + 1 if last else 1
            txn.set(str(end), Booking(ATTIC, end - 1, end))

        with replaced("AsyncTurn", TurnOfOwnClient):
            await asyncio.gather(*(bookings.shard(ATTIC).transaction(book_next) for _ in range(16)))
        assert await bookings.shard(ATTIC).count() == 16
        assert next(runs) <= 3 * 16


@either_plan
@virtual_time
async def test_only_changes_in_the_examined_ranges_are_conflicts(is_indexed):
    async with bookings_in(is_indexed=is_indexed) as bookings:
        attic = bookings.shard(ATTIC)
        await fill(bookings, [1, 20])

        def ask(txn):
            return ends_of(txn.query(overlapping(10, 30), order_by="end"))

        assert await runs_with(bookings, ask, lambda: fill(bookings, [15], NEIGHBOR)) == [[20]]
        assert await runs_with(bookings, ask, lambda: attic.touch("020", 3600)) == [[20]]
        assert len(await runs_with(bookings, ask, lambda: fill(bookings, [2]))) == (1 if is_indexed else 2)
        assert await runs_with(bookings, ask, lambda: fill(bookings, [15])) == [[20], [15, 20]]
        assert await runs_with(bookings, ask, lambda: attic.patch("001", {"end": 12})) == [[15, 20], [12, 15, 20]]
        assert await runs_with(bookings, ask, lambda: attic.patch("020", {"start": 40})) == [[12, 15, 20], [12, 15]]
        assert await runs_with(bookings, ask, lambda: attic.delete("015")) == [[12, 15], [12]]
        await attic.touch("001", 0.5)
        assert await runs_with(bookings, ask, lambda: pass_time(1)) == [[12], []]


@virtual_time
async def test_a_query_with_a_limit_depends_only_on_what_comes_before_its_end():
    async with bookings_in() as bookings:
        await fill(bookings, range(10, 90))

        def ask(txn):
            return ends_of(txn.query({"room": ATTIC}, order_by="-end", limit=2))

        with replaced("EXAMINED_MAX", 40):
            assert await runs_with(bookings, ask, lambda: fill(bookings, [87, 5])) == [[89, 88]]
            assert await runs_with(bookings, ask, lambda: fill(bookings, [95])) == [[89, 88], [95, 89]]


@pytest.mark.parametrize("change", ["drop_index", "rebuild_index"])
@virtual_time
async def test_the_ranges_of_an_index_that_is_gone_prove_nothing(change):
    """They are as empty as the query has found them."""
    async with bookings_in() as bookings:

        async def meanwhile():
            await getattr(bookings.client, change)("by_end")
            await pass_time(1)
            await fill(bookings, [20])

        assert await runs_with(bookings, lambda txn: txn.query(overlapping(10, 30)).count(), meanwhile) == [0, 1]


@either_plan
@pytest.mark.parametrize(
    ("wanted", "order_by"),
    [
        ({"room": ATTIC}, "end"),
        ({"room": ATTIC, "end": {"$gt": 3}}, "-end"),
        ({}, ["-start", "end"]),
        ({"room": {"$in": [ATTIC, FAR]}}, "-end"),
        ({"$or": [{"room": ATTIC, "end": {"$lt": 4}}, {"code": "mine"}]}, "start"),
        ({"tags": "x"}, "end"),
        ({"room": ATTIC, "end": {"$gt": 2}}, ["-tags", "start"]),
    ],
)
@virtual_time
async def test_a_query_has_the_writes_of_its_function_as_if_they_were_stored(is_indexed, wanted, order_by):
    async with bookings_in(is_indexed=is_indexed) as bookings:
        attic = bookings.shard(ATTIC)
        await fill(bookings, [1, 2, 3, 5, 8, 9])
        await fill(bookings, [4], NEIGHBOR)

        async def results(source):
            lists = [
                [(each.key, each.value) async for each in source.query(wanted, order_by=order_by, limit=limit)]
                for limit in (None, 2, 0)
            ]
            return lists, await source.query(wanted, limit=1).count(), await source.query(wanted).exists()

        async def function(txn):
            txn.delete("009")
            txn.delete("001")
            txn.set("new", Booking(ATTIC, 6, 7, "mine", ["x"]))
            txn.of(bookings.shard(FAR)).set("far", Booking(FAR, 6, 7))
            await txn.patch("003", {"end": 30, "tags": ["y", "x"]})
            return await results(txn)

        assert await attic.transaction(function) == await results(attic)


@virtual_time
async def test_records_that_a_query_has_found_are_read_already():
    """So they count once for the limit of a transaction, and a `set` keeps what the model does not know."""
    async with bookings_in() as bookings:
        attic = bookings.shard(ATTIC)
        await fill(bookings, range(1, 81))
        await bookings.client.patch(attic.key("001"), {"unknown": 1})

        async def shift(txn):
            async for each in txn.query():
                assert await txn.get(each.key) == each
                txn.set(each.key, Booking(ATTIC, each.value.start, 99))

        await attic.transaction(shift)
        assert await attic.query({"room": ATTIC, "end": 99}).count() == 80
        assert b'"unknown":1' in (await bookings.client.get(attic.key("001"))).value


@virtual_time
async def test_a_result_or_an_exception_counts_only_if_all_queries_still_hold():
    async with bookings_in() as bookings:
        for outcome in ("returns", "raises"):
            runs = count()

            async def function(txn, outcome=outcome, runs=runs):
                early = await txn.query({"room": ATTIC, "end": {"$lt": 50}}).count()
                if not next(runs):
                    with as_rival():
                        await fill(bookings, [len(outcome), 50 + len(outcome)])
                late = await txn.query({"room": ATTIC, "end": {"$gt": 50}}).count()
                if outcome == "raises" and early != late:
                    raise LookupError
                return early - late

            assert await bookings.shard(ATTIC).transaction(function) == 0
            assert next(runs) == 2


@virtual_time
async def test_a_collection_gives_what_python_gives_on_the_objects():
    """Records with an unusual spelling reach the client as candidates, and must not use up the limit (P21)."""
    pydantic = pytest.importorskip("pydantic")

    class Seat(pydantic.BaseModel):
        row: str
        price: int = 5

    async with client_of() as client:
        seats = client.collection(Seat, prefix="s/", shard_key="row")
        stored = [f'{{"row": "a", "price": "{price}"}}' for price in range(20, 32)] + ['{"row": "a"}']
        await client.batch([Set(f"s/{{a}}/{number:02}", each) for number, each in enumerate(stored)])

        async def cheap(txn):
            wanted = txn.query({"row": "a", "price": {"$lt": 10}})
            return (await wanted.first()).key, await wanted.count()

        assert await seats.transaction(cheap) == (b"{a}/12", 1)
        await client.set("s/{a}/00", '{"row": "a", "price": 1.5}')
        with pytest.raises(ModelMismatch):
            await seats.transaction(cheap)


@virtual_time
async def test_clients_and_views_name_the_shard_by_a_prefix_or_a_hash_tag():
    async with client_of() as client:
        for key in ("v/{attic}/1", "v/x{attic}", f"v/{{{NEIGHBOR}}}/1", "w/{attic}/1"):
            await client.set(key, '{"n": 1}')

        async def keys(txn, **shard):
            return [each.key async for each in txn.query({"n": 1}, **shard)]

        view = client.namespace("v/").with_codec("json")
        assert await client.transaction(lambda txn: keys(txn, prefix="v/{attic}")) == [b"v/{attic}/1"]
        assert await view.transaction(lambda txn: keys(txn, hash_tag=ATTIC)) == [b"x{attic}", b"{attic}/1"]
        assert await view.namespace("{attic}/").transaction(keys) == [b"1"]


@virtual_time
async def test_what_a_commit_could_not_compare_is_refused_with_its_remedy():
    async with bookings_in() as bookings:
        attic = bookings.shard(ATTIC)
        await fill(bookings, range(1, 31))

        async def two_ranges(txn):
            for start in (10, 11):
                await txn.query({"room": ATTIC, "end": {"$gt": start}}).count()

        async def lazy(txn):
            return txn.query()

        with pytest.raises(ValueError, match="the transaction has ended"):
            await anext(await attic.transaction(lazy))
        with replaced("EXAMINED_MAX", 25):
            for function in (lambda txn: txn.query().count(), two_ranges):
                with pytest.raises(InvalidRequest, match=r"examine at most 25 .* declare an index"):
                    await attic.transaction(function)


@virtual_time
async def test_the_keys_of_a_shard_serve_if_the_index_has_too_many_entries_of_others():
    async with bookings_in() as bookings:
        await bookings.client.create_index("ends", fields=["end"], prefix="b/")
        await fill(bookings, range(1, 60), NEIGHBOR)
        await fill(bookings, [20])

        def ask(txn):
            return ends_of(txn.query({"end": {"$gt": 0}}, order_by="-end"))

        assert await runs_with(bookings, ask, lambda: fill(bookings, [61], NEIGHBOR)) == [[20]]
        with replaced("EXAMINED_MAX", 25):
            assert await runs_with(bookings, ask, lambda: fill(bookings, [30])) == [[20], [30, 20]]


@virtual_time
async def test_the_entries_of_other_shards_do_not_use_up_the_limit_of_a_small_one():
    """Each query alone would be within the limit. A shard that is larger than the ranges keeps to these."""
    async with bookings_in() as bookings:
        await bookings.client.create_index("ends", fields=["end"], prefix="b/")
        await fill(bookings, range(200, 260), NEIGHBOR)
        await fill(bookings, [220, 230])

        async def ask(txn, starts=(198, 199)):
            return [await ends_of(txn.query({"end": {"$gt": each}}, order_by="-end")) for each in starts]

        with replaced("EXAMINED_MAX", 100):
            assert await bookings.shard(ATTIC).transaction(ask) == [[230, 220]] * 2
            await fill(bookings, range(1, 80))
            assert await runs_with(bookings, lambda txn: ask(txn, [199]), lambda: fill(bookings, [90])) == [
                [[230, 220]]
            ]


async def token_of(client, wanted=None):
    request = QueryRequest(criteria=criteria_of(wanted, "b/{attic}/"))
    return CompareRead((await client._sender.run(client._sender.core.guarded_query(request, None))).read_token)


@pytest.mark.parametrize("other", ["b/{attic}/other", f"b/{{{FAR}}}/other"])
@virtual_time
async def test_the_other_branch_has_its_patches_and_its_unique_values(other):
    """A leader can't foresee the comparison, and the claims are first taken for the branch that it expects."""
    async with bookings_in() as bookings:
        client = bookings.client
        unchanged = await token_of(client)
        await fill(bookings, [1])
        transaction = client.transact().when(unchanged).then(Set(other, '{"code": "then"}'))
        transaction.otherwise(Patch("b/{attic}/001", {"code": "otherwise"}), Get(other))
        assert (await transaction.commit()).succeeded is False
        await client.set("b/{x}/1", '{"room": "x", "code": "then"}')
        with pytest.raises(DuplicateValue):
            await client.set("b/{x}/2", '{"room": "x", "code": "otherwise"}')


@virtual_time
async def test_a_retry_gets_the_first_outcome_although_its_own_write_is_in_the_ranges():
    async with bookings_in(nodes=3) as bookings:
        client = bookings.client
        unchanged = await token_of(client, {"room": ATTIC})
        assert decode_read_token(unchanged.read_token).index == "by_end"
        writes = Set(f"{{{FAR}}}", "first"), Set("b/{attic}/1", '{"room": "attic", "end": 1}')
        transaction = client.transact().when(unchanged).then(*writes)
        first = await transaction.commit(request_id=b"mine")
        assert first.succeeded
        assert await transaction.commit(request_id=b"mine") == first
        assert not (await transaction.commit()).succeeded


@virtual_time
async def test_a_frozen_cluster_compares_queries_and_refuses_the_writes():
    async with bookings_in() as bookings:
        await fill(bookings, [1])
        frozen = ClusterMode(kind=ClusterMode.KIND_FROZEN, step=1, request_id=bytes(16))
        await bookings.client.admin.backups.change_mode(frozen)

        async def function(txn):
            txn.set("2", Booking(ATTIC, 1, await txn.query().count()))

        assert await bookings.shard(ATTIC).transaction(lambda txn: txn.query().count()) == 1
        with pytest.raises(ReadOnly):
            await bookings.shard(ATTIC).transaction(function)


@pytest.mark.parametrize(
    "ask",
    [
        lambda it: it.query({"room": ATTIC}).first(),
        lambda it: it.query({"room": ATTIC}).count(),
        lambda it: it.query({"room": ATTIC}).patch({"end": 1}, dry_run=True),
        lambda it: it.delete_range(prefix="", dry_run=True),
        lambda it: it.query({"room": ATTIC}).aggregate({"n": {"$count": {}}}),
        lambda it: it.find("by_code", "x").exists(),
        lambda it: it.count_matches("by_code", "x"),
        lambda it: it.scan().exists(),
        lambda it: it.count(),
    ],
)
@virtual_time
async def test_any_other_query_in_a_function_is_refused(ask):
    async with bookings_in() as bookings:
        with pytest.raises(InvalidRequest, match=r"query is not part of the transaction .* txn\.query"):
            await bookings.transaction(lambda _: ask(bookings))


@pytest.mark.parametrize(
    "write",
    [
        lambda it: it.query({"room": ATTIC}).delete(),
        lambda it: it.query({"room": ATTIC}).patch({"end": 1}),
        lambda it: it.query({"room": ATTIC}).patch_first({"end": 1}),
        lambda it: it.client.query({}, allow_scan=True).patch_first({"end": 1}),
        lambda it: it.client.patch_matches({}, {"end": 1}, allow_scan=True),
        lambda it: it.delete_range(prefix=""),
    ],
)
@virtual_time
async def test_a_write_by_a_query_in_a_function_is_refused(write):
    async with bookings_in() as bookings:
        with pytest.raises(InvalidRequest, match="write is not part of the transaction"):
            await bookings.transaction(lambda _: write(bookings))


@virtual_time
async def test_queries_beside_and_after_a_function_are_allowed():
    """Nor does the look of a new collection at its keys."""
    async with bookings_in() as bookings:
        fresh = bookings.client.collection(Booking, prefix="b/", shard_key="room")
        has_ended, tasks = asyncio.Event(), []

        async def later():
            await has_ended.wait()
            return await bookings.count()

        async def function(txn):
            tasks.append(asyncio.ensure_future(later()))
            return await txn.query({"room": ATTIC}).count()

        with warnings.catch_warnings(action="error"):
            assert await asyncio.gather(fresh.transaction(function), bookings.count()) == [0, 0]
            has_ended.set()
            assert await tasks[0] == 0
