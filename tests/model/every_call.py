"""One use of each public method of the client that reaches the cluster, with the result that it must have.

Each use has records of its own, so that any number of them can share a cluster. `USES` names them by their method, and
a text after a comma tells several uses of one method apart.
"""

import json
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Any

from ringhold import AsyncClient, Compare, Get, Increment, Index, RingholdError, Set
from ringhold.api.client._core.split_batch import SPLIT_OPERATIONS_MIN

NAMESPACE = "view/"
ROOT = "records/"
RECORDS = 3


@dataclass
class Person:
    __indexes__ = (Index("people_by_owner", "owner"),)

    owner: str
    n: int


@dataclass(frozen=True)
class Scene:
    """What one use works on. All its records have the hash tag `owner`, so they are in one partition.

    `store` is the client or a view of it. `fault` returns some time after the test has injected its fault.
    """

    client: AsyncClient
    store: Any
    owner: str
    fault: Callable[[], Awaitable[object]]

    @property
    def prefix(self) -> str:
        return f"{ROOT}{{{self.owner}}}/"

    @property
    def key(self) -> str:
        return f"{self.prefix}1"

    @property
    def free_key(self) -> str:
        return f"free/{{{self.owner}}}"

    @property
    def filter(self) -> dict[str, str]:
        return {"owner": self.owner}

    @property
    def query(self) -> Any:
        return self.store.query(self.filter, prefix=ROOT)

    @property
    def index(self) -> str:
        return "owner" if self.store is self.client else "owner_in_view"

    @property
    def own_index(self) -> str:
        return f"of_{self.owner}"

    @property
    def all_people(self) -> Any:
        return self.client.collection(Person, prefix="people/", shard_key="owner")

    @property
    def people(self) -> Any:
        return self.all_people.shard(self.owner)

    @property
    def person(self) -> Person:
        return Person(self.owner, 7)


def store_for(name: str, client: AsyncClient) -> Any:
    return client.namespace(NAMESPACE) if name.startswith("AsyncView") else client


async def declare_indexes(scene: Scene) -> None:
    """Declares the indexes that all uses share."""
    await scene.client.create_index("owner", fields=["owner"], prefix=ROOT)
    await scene.client.namespace(NAMESPACE).create_index("owner_in_view", fields=["owner"], prefix=ROOT)
    await scene.all_people.ensure_indexes()


async def prepare(name: str, scene: Scene) -> None:
    """Stores what a use needs."""
    numbers = range(1, RECORDS + 1)
    if name.startswith("AsyncCollection"):
        writes, store = [Set(str(n), Person(scene.owner, n)) for n in numbers], scene.people
    else:
        writes, store = [Set(f"{scene.prefix}{n}", json.dumps({**scene.filter, "n": n})) for n in numbers], scene.store
    await store.batch(writes)
    if name.endswith((".rebuild_index", ".cancel_rebuild", ".drop_index")):
        await store.create_index(scene.own_index, fields=["n"], prefix=scene.prefix)


async def length(results: Any) -> int:
    return len([each async for each in results])


async def run_batch(scene: Scene, *, size: int, has_id: bool) -> int:
    """The number of increments that have counted once. A small batch has one partition, and a split one has all."""
    stem = scene.free_key if size < SPLIT_OPERATIONS_MIN else f"free/{scene.owner}"
    request_id = scene.owner.encode() if has_id else None
    results = await scene.store.batch(
        [Increment(f"{stem}/{n}") for n in range(size)], request_id=request_id, raise_on_error=False
    )
    return raise_errors(results).count(1)


async def read_batch(scene: Scene, **options: Any) -> int:
    return len(
        raise_errors(
            await scene.store.batch(
                [Get(scene.key, **options), Get(f"{scene.prefix}2", **options)], raise_on_error=False
            )
        )
    )


def raise_errors(results: list[Any]) -> list[Any]:
    for each in results:
        if isinstance(each, RingholdError):
            raise each
    return results


async def commit(scene: Scene) -> bool:
    """A transaction with a second key in any partition."""
    transaction = scene.store.transact().when(Compare(scene.free_key, exists=False))
    return bool((await transaction.then(Set(scene.free_key, "1"), Set(f"free/{scene.owner}", "1")).commit()).succeeded)


async def resolve(scene: Scene) -> bool:
    return await scene.client.resolve(request_id=scene.owner.encode(), anchor=1, key=scene.free_key) is not None


def in_transaction(step: Callable[[Any, Scene], Any]) -> Callable[[Scene], Awaitable[Any]]:
    """A transaction function that takes the step, writes another record, and returns the result of the step."""

    async def function(scene: Scene, transaction: Any) -> Any:
        result = step(transaction, scene)
        result = None if result is None else await result
        transaction.set(f"free/{scene.owner}", "1")
        return result

    return lambda scene: scene.store.transaction(partial(function, scene))


async def change_person(transaction: Any) -> int:
    person = (await transaction.get("1")).value
    transaction.set("1", Person(person.owner, person.n + 1))
    return int(person.n)


async def see_change(scene: Scene, *, spans_fault: bool = False) -> bool:
    async with await scene.store.watch(scene.free_key) as watch:
        if spans_fault:
            await scene.fault()
        version = await scene.store.set(scene.free_key, "1")
        return bool((await watch.poll(10)).version == version)


async def see_checkpoints(scene: Scene) -> bool:
    async with await scene.store.watch(scene.free_key) as watch, aclosing(watch.with_checkpoints()) as changes:
        is_first_a_checkpoint = await anext(changes) is None
        await scene.fault()
        version = await scene.store.set(scene.free_key, "1")
        while (change := await anext(changes)) is None:
            assert watch.token
        return is_first_a_checkpoint and change.version == version


async def see_present(scene: Scene) -> bool:
    async with await scene.client.watch(scene.key, with_present=True) as watch:
        return (await anext(watch)).key == scene.key.encode()


async def see_person(scene: Scene) -> bool:
    async with await scene.people.watch() as watch:
        await scene.people.set("new", scene.person)
        return bool((await watch.poll(10)).record.value == scene.person)


async def turn_page(scene: Scene) -> int:
    results = scene.store.query(scene.filter, prefix=ROOT, page_size=2)
    await anext(results)
    await scene.fault()
    return 1 + await length(results)


async def hold_lock(scene: Scene) -> bool:
    lock = scene.client.lock(scene.free_key, 30)
    await lock.acquire()
    await scene.fault()
    return await lock.release()


async def take_lock(scene: Scene) -> bool:
    lock = scene.client.lock(scene.free_key, 30)
    return await lock.acquire() and await lock.release()


async def wait_for_lock(scene: Scene) -> bool:
    """The waiter queues and watches until the holder's record expires."""
    await scene.client.set(scene.free_key, "holder", ttl=1)
    return await take_lock(scene)


async def lead(scene: Scene) -> bool:
    election = scene.client.election(scene.free_key, 30)
    return await election.campaign("me") is not None and await election.resign()


@dataclass(frozen=True)
class Use:
    """`run` returns `expected`, or whatever makes `expected` true if that is a function."""

    run: Callable[[Scene], Awaitable[Any]]
    expected: Any = bool
    spans_fault: bool = False
    """Whether it starts before the fault, and itself waits for that."""

    def accepts(self, result: Any) -> bool:
        return bool(self.expected(result) if callable(self.expected) else result == self.expected)


def has_length(expected: int) -> Callable[[Any], bool]:
    return lambda result: len(result) == expected


def has_n(expected: int) -> Callable[[Any], bool]:
    return lambda record: json.loads(record.value)["n"] == expected


def has_all(results: list[Any]) -> bool:
    return bool(results) and None not in results


def has_total(aggregate: Any) -> bool:
    return bool(aggregate["total"] == 6)


TOTAL = {"total": {"$sum": "n"}}
SPLIT = SPLIT_OPERATIONS_MIN + 4

OF_CLIENT_AND_VIEW = {
    "get": Use(lambda s: s.store.get(s.key), has_n(1)),
    "get, stale": Use(lambda s: s.store.get(s.key, consistency="stale"), has_n(1)),
    "exists": Use(lambda s: s.store.exists(s.key), True),
    "get_many": Use(lambda s: s.store.get_many([s.key, f"{s.prefix}2"]), has_all),
    "set": Use(lambda s: s.store.set(s.free_key, "1", if_absent=True)),
    "set_many": Use(lambda s: s.store.set_many({s.key: b"1", s.free_key: b"1"}), has_length(2)),
    "delete": Use(lambda s: s.store.delete(s.key, if_present=True)),
    "increment": Use(lambda s: s.store.increment(s.free_key), 1),
    "patch": Use(lambda s: s.store.patch(s.key, add={"n": 1}, return_record=True), has_n(2)),
    "touch": Use(lambda s: s.store.touch(s.key, 600)),
    "update": Use(lambda s: s.store.update(s.free_key, lambda old: old + b"!", default=b""), b"!"),
    "batch, small": Use(partial(run_batch, size=3, has_id=False), 3),
    "batch, split with an ID": Use(partial(run_batch, size=SPLIT, has_id=True), SPLIT),
    "transaction": Use(in_transaction(lambda t, s: t.get(s.key)), has_n(1)),
    "scan": Use(lambda s: length(s.store.scan(prefix=s.prefix)), RECORDS),
    "count": Use(lambda s: s.store.count(prefix=s.prefix), RECORDS),
    "delete_range": Use(lambda s: s.store.delete_range(prefix=s.prefix), lambda count: count <= RECORDS),
    "find": Use(lambda s: length(s.store.find(s.index, s.owner)), RECORDS),
    "query": Use(lambda s: length(s.query), RECORDS),
    "aggregate": Use(lambda s: s.store.aggregate(TOTAL, filter=s.filter, prefix=ROOT), has_total),
    "count_matches": Use(lambda s: s.store.count_matches(s.index, s.owner), RECORDS),
    "count_by_value": Use(lambda s: s.store.count_by_value(s.index, prefix=s.owner), has_length(1)),
    "explain_query": Use(lambda s: s.store.explain_query(s.index, s.owner)),
    "delete_matches": Use(lambda s: s.store.delete_matches(s.index, s.owner), lambda count: count <= RECORDS),
    "patch_matches": Use(lambda s: s.store.patch_matches(s.filter, prefix=ROOT, add={"n": 1}), RECORDS),
    "create_index": Use(lambda s: s.store.create_index(s.own_index, fields=["n"], prefix=s.prefix)),
    "rebuild_index": Use(lambda s: s.store.rebuild_index(s.own_index)),
    "cancel_rebuild": Use(lambda s: s.store.cancel_rebuild(s.own_index), False),
    "drop_index": Use(lambda s: s.store.drop_index(s.own_index), lambda existed: isinstance(existed, bool)),
    "list_indexes": Use(lambda s: s.store.list_indexes()),
    "watch": Use(see_change),
}

USES = {
    **{f"{kind}.{name}": use for kind in ("AsyncClient", "AsyncView") for name, use in OF_CLIENT_AND_VIEW.items()},
    "AsyncClient.get_many, atomic": Use(lambda s: s.client.get_many([s.key, f"{s.prefix}2"], atomic=True), has_all),
    "AsyncClient.increment, with an ID": Use(lambda s: s.client.increment(s.free_key, request_id=s.owner.encode()), 1),
    "AsyncClient.batch, small with an ID": Use(partial(run_batch, size=3, has_id=True), 3),
    "AsyncClient.batch, split": Use(partial(run_batch, size=SPLIT, has_id=False), SPLIT),
    "AsyncClient.batch, of reads": Use(read_batch, 2),
    "AsyncClient.batch, of stale reads": Use(partial(read_batch, consistency="stale"), 2),
    "AsyncClient.query, in a hash tag": Use(
        lambda s: length(s.client.query(s.filter, prefix=ROOT, hash_tag=s.owner)), RECORDS
    ),
    "AsyncClient.query, sorted": Use(lambda s: length(s.client.query(s.filter, prefix=ROOT, order_by="n")), RECORDS),
    "AsyncClient.query, stale": Use(
        lambda s: length(s.client.query(s.filter, prefix=ROOT, consistency="stale")), RECORDS
    ),
    "AsyncClient.resolve": Use(resolve),
    "AsyncClient.index_sizes": Use(lambda s: s.client.index_sizes(), lambda sizes: "owner" in sizes),
    "AsyncClient.watch, with present records": Use(see_present),
    "AsyncClient.whoami": Use(lambda s: s.client.whoami()),
    "AsyncView.keys": Use(lambda s: length(s.store.keys(prefix=s.prefix)), RECORDS),
    "AsyncWatch.poll": Use(partial(see_change, spans_fault=True), spans_fault=True),
    "AsyncWatch.with_checkpoints": Use(see_checkpoints, spans_fault=True),
    "AsyncClient.query, of two pages": Use(turn_page, RECORDS, spans_fault=True),
    "AsyncResults.exists": Use(lambda s: s.client.scan(prefix=s.prefix).exists(), True),
    "AsyncResults.to_list": Use(lambda s: s.query.to_list(), lambda found: len(found) == RECORDS),
    "AsyncQuery.first": Use(lambda s: s.query.first()),
    "AsyncQuery.exists": Use(lambda s: s.query.exists(), True),
    "AsyncQuery.count": Use(lambda s: s.query.count(), RECORDS),
    "AsyncQuery.aggregate": Use(lambda s: s.query.aggregate(TOTAL), has_total),
    "AsyncQuery.explain": Use(lambda s: s.query.explain()),
    "AsyncQuery.delete": Use(lambda s: s.query.delete(), lambda count: count <= RECORDS),
    "AsyncQuery.patch": Use(lambda s: s.query.patch(add={"n": 1}), RECORDS),
    "AsyncQuery.patch_first": Use(lambda s: s.query.patch_first({"owner": "nobody"})),
    "AsyncTransaction.commit": Use(commit),
    "AsyncViewTransaction.commit": Use(commit),
    "AsyncTransactionScope.get": Use(in_transaction(lambda t, s: t.get(s.key)), has_n(1)),
    "AsyncTransactionScope.exists": Use(in_transaction(lambda t, s: t.exists(s.key)), True),
    "AsyncTransactionScope.get_many": Use(in_transaction(lambda t, s: t.get_many([s.key, f"{s.prefix}2"])), has_all),
    "AsyncTransactionScope.set": Use(in_transaction(lambda t, s: t.set(s.key, "1")), None),
    "AsyncTransactionScope.delete": Use(in_transaction(lambda t, s: t.delete(s.key)), None),
    "AsyncTransactionScope.patch": Use(in_transaction(lambda t, s: t.patch(s.key, {"n": 2})), None),
    "AsyncTransactionScope.increment": Use(in_transaction(lambda t, s: t.increment(s.free_key)), 1),
    "AsyncTransactionScope.query": Use(in_transaction(lambda t, s: length(t.query(s.filter, prefix=ROOT))), RECORDS),
    "AsyncTransactionQuery.to_list": Use(
        in_transaction(lambda t, s: t.query(s.filter, prefix=ROOT).to_list()), lambda found: len(found) == RECORDS
    ),
    "AsyncTransactionQuery.first": Use(in_transaction(lambda t, s: t.query(s.filter, prefix=ROOT).first())),
    "AsyncTransactionQuery.exists": Use(in_transaction(lambda t, s: t.query(s.filter, prefix=ROOT).exists()), True),
    "AsyncTransactionQuery.count": Use(in_transaction(lambda t, s: t.query(s.filter, prefix=ROOT).count()), RECORDS),
    "AsyncCollection.get": Use(lambda s: s.people.get("1"), lambda record: record.value.n == 1),
    "AsyncCollection.exists": Use(lambda s: s.people.exists("1"), True),
    "AsyncCollection.get_many": Use(lambda s: s.people.get_many(["1", "2"]), has_all),
    "AsyncCollection.set": Use(lambda s: s.people.set("new", s.person, if_absent=True)),
    "AsyncCollection.set_many": Use(lambda s: s.people.set_many({"new": s.person}), has_length(1)),
    "AsyncCollection.delete": Use(lambda s: s.people.delete("1", if_present=True)),
    "AsyncCollection.patch": Use(lambda s: s.people.patch("1", add={"n": 1})),
    "AsyncCollection.touch": Use(lambda s: s.people.touch("1", 600)),
    "AsyncCollection.update": Use(lambda s: s.people.update("1", lambda _: s.person), lambda person: person.n == 7),
    "AsyncCollection.batch": Use(lambda s: s.people.batch([Set("new", s.person)]), has_length(1)),
    "AsyncCollection.transaction": Use(lambda s: s.people.transaction(change_person), 1),
    "AsyncCollection.scan": Use(lambda s: length(s.people.scan()), RECORDS),
    "AsyncCollection.count": Use(lambda s: s.people.count(), RECORDS),
    "AsyncCollection.delete_range": Use(lambda s: s.people.delete_range(prefix=""), lambda count: count <= RECORDS),
    "AsyncCollection.find": Use(lambda s: length(s.all_people.find("people_by_owner", s.owner)), RECORDS),
    "AsyncCollection.query": Use(lambda s: length(s.people.query()), RECORDS),
    "AsyncCollection.query, for a job": Use(lambda s: s.people.query({"n": 1}).patch_first({"n": 0}, skip_locked=True)),
    "AsyncCollection.aggregate": Use(lambda s: s.all_people.aggregate(TOTAL, filter=s.filter), has_total),
    "AsyncCollection.count_matches": Use(lambda s: s.all_people.count_matches("people_by_owner", s.owner), RECORDS),
    "AsyncCollection.count_by_value": Use(lambda s: s.people.count_by_value("people_by_owner"), has_length(1)),
    "AsyncCollection.explain_query": Use(lambda s: s.all_people.explain_query("people_by_owner", s.owner)),
    "AsyncCollection.delete_matches": Use(
        lambda s: s.all_people.delete_matches("people_by_owner", s.owner), lambda count: count <= RECORDS
    ),
    "AsyncCollection.patch_matches": Use(lambda s: s.all_people.patch_matches(s.filter, add={"n": 1}), RECORDS),
    "AsyncCollection.ensure_indexes": Use(lambda s: s.all_people.ensure_indexes(), has_length(1)),
    "AsyncCollection.rebuild_indexes": Use(lambda s: s.all_people.rebuild_indexes(), lambda built: len(built) <= 1),
    "AsyncCollection.check": Use(lambda s: s.people.check(), []),
    "AsyncCollection.migrate": Use(lambda s: s.people.migrate(lambda fields: {**fields, "n": 0})),
    "AsyncCollection.watch": Use(see_person),
    "AsyncLock.acquire": Use(take_lock),
    "AsyncLock.acquire, after a wait": Use(wait_for_lock),
    "AsyncLock.release": Use(hold_lock, spans_fault=True),
    "AsyncLock.holder": Use(lambda s: s.client.lock(s.free_key, 30).holder(), None),
    "AsyncElection.campaign": Use(lead),
    "AsyncElection.resign": Use(lead),
    "AsyncElection.leader": Use(lambda s: s.client.election(s.free_key, 30).leader(), None),
    "AsyncCounter.add": Use(lambda s: s.client.counter(s.free_key).add(), 1),
    "AsyncCounter.value": Use(lambda s: s.client.counter(s.free_key).value(), 0),
    "AsyncRateLimiter.acquire": Use(lambda s: s.client.rate_limiter(s.free_key, 1, 600).acquire(0), True),
}
