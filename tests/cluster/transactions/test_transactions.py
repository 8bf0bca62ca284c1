"""Transactions over partitions through both clients, on a real node."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from random import Random
from uuid import UUID

import pytest
from support.interfaces import NodeInterface, client_over
from support.nodes import NodeProcess, node_processes, running_nodes
from support.rivals import as_rival

from ringhold import (
    AccessDenied,
    AsyncClient,
    Client,
    CompareField,
    CompareNumber,
    Conflict,
    Get,
    Grant,
    Increment,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    ModelMismatch,
    Right,
    Role,
    Set,
    TimedOut,
    Transaction,
    TransactionConflict,
    Unavailable,
)
from ringhold.api.errors import in_doubt

pytestmark = pytest.mark.long


@dataclass
class Account:
    balance: int


@pytest.fixture(scope="module")
def node(interface: NodeInterface, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with running_nodes(node_processes(tmp_path_factory.mktemp(interface), 1, ["--partitions", "8"])) as (node,):
        yield node


@pytest.fixture(scope="module")
def token(node: NodeProcess) -> str:
    with Client([node.grpc], timeout=60) as nobody:
        return nobody.admin.create_user("root", roles=["admin"])


@pytest.fixture(scope="module")
def shared_client(interface: NodeInterface, node: NodeProcess, token: str) -> Iterator[Client]:
    with client_over(interface, node, token=token, timeout=60) as client:
        assert client.admin.explain("a").partition != client.admin.explain("b").partition
        yield client


@pytest.fixture
def client(shared_client: Client) -> Client:
    """The keys a and b, which are in two partitions, have 10 each. There is no other record."""
    shared_client.delete_range(whole_cluster=True)
    shared_client.batch([Set("a", "10"), Set("b", "10")])
    return shared_client


def values(client: Client, *keys: str) -> list[bytes | None]:
    return [each and each.value for each in client.get_many(keys, atomic=True)]


@as_rival()
def transfer(client: Client) -> None:
    client.transact().then(Increment("a", -1), Increment("b", 1)).commit()


def test_numbers_and_fields_are_compared_exactly(client: Client) -> None:
    """No operand passes a float, and a float stands for its digits."""
    view = client.namespace("v/")
    view.batch([Set("n", str(2**70 + 1)), Set("j", '{"x": 0.1, "o": {"s": "ä\\"", "t": true, "z": null}}')])
    cases = {
        CompareNumber("n", ">", 2**70): True,
        CompareNumber("n", "<=", 2**70): False,
        CompareNumber("missing", "!=", 0): False,
        CompareField("j", "x", "==", 0.1): True,
        CompareField("j", "x", "<", Decimal("0.1000000000000000000001")): True,
        CompareField("j", "x", "==", "0.1"): False,
        CompareField("j", "o.s", ">=", 'ä"'): True,
        CompareField("j", "o.t", "!=", False): True,
        CompareField("j", "o.z", "==", None): True,
        CompareField("t", "price", ">", Decimal("9.5")): True,
        CompareField("t", "price", "!=", Decimal(10)): False,
        CompareField("t", "price", "!=", Decimal(9)): True,
        CompareField("t", "price", ">", 9): False,
        CompareField("t", "prices", "==", Decimal(10)): False,
        CompareField("t", "at", "!=", Decimal(10)): False,
        CompareField("t", "at", ">", datetime(2026, 2, 1, tzinfo=UTC)): True,
        CompareField("t", "at", "==", date(2026, 2, 1)): True,
        CompareField("t", "id", "==", UUID(int=10)): True,
    }
    view.set("t", f'{{"price": "10.00", "prices": ["10"], "at": "2026-01-31T23:30-01:00", "id": "{10:032X}"}}')
    assert {each: view.transact().when(each).commit().succeeded for each in cases} == cases


def test_a_consistent_read_has_a_result_for_each_key(client: Client) -> None:
    """A repeated key counts once for the limit."""
    assert values(client, "b", "missing", *["a"] * 100) == [b"10", None, *[b"10"] * 100]
    assert values(client) == []
    assert values(client, *map(str, range(1_000))) == [None] * 1_000
    with pytest.raises(InvalidRequest, match="at most 1,000 keys can be read atomically, not 1,001"):
        values(client, *map(str, range(1_001)))
    with pytest.raises(InvalidRequest, match="stale reads are not a consistent snapshot"):
        client.get_many(["a"], atomic=True, consistency="stale")


def test_a_user_who_may_only_read_reads_at_one_instant(
    interface: NodeInterface, node: NodeProcess, client: Client
) -> None:
    """It can't write in either branch, or read other keys."""
    client.admin.change_access(
        Role("reader", (Grant(Right.READ, b"a"), Grant(Right.READ, b"b"))), require_separator=False
    )
    with client_over(interface, node, token=client.admin.create_user("eve", roles=["reader"]), timeout=60) as reader:
        assert values(reader, "a", "b") == [b"10", b"10"]
        assert reader.transaction(lambda txn: txn.get("a").value + txn.get("b").value) == b"1010"
        for refused in (reader.transact().then(Get("a")).otherwise(Set("b", "")), reader.transact().then(Get("c"))):
            with pytest.raises(AccessDenied):
                refused.commit()


def test_the_outcome_of_a_transaction_over_partitions_is_kept(client: Client) -> None:
    """A repetition and `resolve` find it under the first key."""
    anchor = max(1, client.admin.topology().partitions[client.admin.explain("a").partition].log_time_ms)
    transaction = client.transact().then(Get("b"), Increment("a", -1), Increment("b"))
    first, again = (transaction.commit(request_id=b"once", anchor=anchor) for _ in range(2))
    resolution = client.resolve(request_id=b"once", anchor=anchor, key="a")
    assert first.results[1:] == again.results[1:] == tuple(each.number for each in resolution.results[1:]) == (9, 11)


def test_a_function_reads_its_writes_and_others_see_them_at_the_end(client: Client) -> None:
    """Several writes of a key have the effect that they would have one by one."""
    client.batch([Set("kept", "", ttl=900), Set("new", "", ttl=900)])

    def function(txn):
        txn.set("a", txn.get("b").value + b"0", {"tag": iter(["x"])}, ttl=500)
        txn.set("a", txn.get("a").value + b"0", txn.get("a").indexes, keep_ttl=True)
        txn.delete("b")
        txn.set("kept", "1", keep_ttl=True)
        txn.delete("new")
        txn.set("new", "1", keep_ttl=True)
        assert (txn.exists("b"), txn.get("b", default=7), txn.get("a").version) == (False, 7, 0)
        with as_rival():
            assert values(client, "a", "b") == [b"10", b"10"]
        return txn

    ended = client.transaction(function)
    a, b, kept, new = client.get_many(["a", "b", "kept", "new"])
    assert (a.value, a.indexes, b, new.ttl_s) == (b"1000", {"tag": [b"x"]}, None, None)
    assert 0 < a.ttl_s <= 500 < kept.ttl_s
    for late in (lambda: ended.get("a"), lambda: ended.set("a", ""), lambda: ended.delete("c")):
        with pytest.raises(ValueError, match="has ended"):
            late()


@pytest.mark.parametrize("key", ["a", "absent"])
@pytest.mark.parametrize("size", [1, 800_000])
def test_a_function_runs_again_if_what_it_has_read_changes(client: Client, key: str, size: int) -> None:
    """Also a key without a record is protected, and the records may grow too large for one transaction."""
    seen, keys = [], [key, "x", "y"]

    def function(txn):
        seen.append([each and len(each.value) for each in txn.get_many(keys)])
        if len(seen) == 1:
            with as_rival():
                client.batch([Set(each, bytes(size)) for each in keys])
        txn.set("b", str(len(seen)))

    client.transaction(function)
    assert (seen[1:], values(client, "b")) == ([[size] * 3], [b"2"])


@pytest.mark.parametrize("raises", [False, True])
@pytest.mark.parametrize("size", [0, 500_000])
def test_nothing_that_follows_from_records_of_two_instants_gets_out(client: Client, raises: bool, size: int) -> None:
    """Neither a result nor an exception."""
    client.set("large", bytes(size))
    totals = []

    def function(txn):
        first = int(txn.get_many(["a", "large"])[0].value)
        if not totals:
            transfer(client)
        totals.append(first + int(txn.get("b").value))
        assert totals[-1] == 20 or not raises
        return totals[-1]

    assert (client.transaction(function), totals) == (20, [21, 20])


def test_a_function_that_only_reads_ends_however_often_others_write(client: Client) -> None:
    """Its second run has the records of one instant."""

    def function(txn):
        first = int(txn.get("a").value)
        transfer(client)
        return first, int(txn.get("b").value)

    assert client.transaction(function) == (9, 11)


def test_a_function_that_fails_writes_nothing(client: Client) -> None:
    """Its exception reaches the caller, as does a mistake in its use."""

    def failing(then):
        return lambda txn: (txn.get_many(["a", "b"]), txn.set("a", "0"), then(txn))[-1]

    async def never_run():
        pass

    with Client("127.0.0.1:1") as other:
        for then, kind, message in (
            (lambda txn: txn.get("missing"), KeyNotFound, "'missing'"),
            (lambda txn: txn.set("b", "", ttl=-1), InvalidRequest, "ttl is -1"),
            (lambda txn: txn.get_many(map(str, range(1_001))), InvalidRequest, "at most 1,000 reads.*plain get_many"),
            (lambda txn: [txn.delete(str(each)) for each in range(251)], InvalidRequest, "this one has 251"),
            (lambda txn: txn.of("p/"), TypeError, "a view or a collection"),
            (lambda txn: txn.of(other.namespace("p/")), ValueError, "another client"),
            (lambda _: never_run(), TypeError, "returned a coroutine"),
        ):
            with pytest.raises(kind, match=message):
                client.transaction(failing(then))
    assert values(client, "a") == [b"10"]
    client.transaction(failing(lambda txn: txn.get_many(map(str, range(93)))))
    assert values(client, "a") == [b"0"]


@pytest.mark.long
@pytest.mark.parametrize(("megabytes", "queries"), [(4, False), (5, False), (9, False), (9, True)])
def test_too_many_bytes_name_the_limit_of_a_transaction(client: Client, megabytes: int, queries: bool) -> None:
    """The gateway, the node's transport or the client's transport refuses it."""

    def write(txn):
        for number in range(megabytes):
            txn.set(f"{{large}}{number}", bytes(1_000_000))
        return queries and txn.query(hash_tag="large").count()

    with pytest.raises(InvalidRequest, match=r"limit is 3,145,728; nothing was written\. Split"):
        client.transaction(write)
    assert not client.exists("{large}0")


def test_a_function_that_always_loses_gives_up(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names what it has read."""
    times = iter(range(0, 1_000, 10))
    monkeypatch.setattr("ringhold.api.client._blocking.transactions.now_s", lambda: next(times))
    monkeypatch.setattr("ringhold.api.client._blocking.transactions.suspended_s", lambda: 0)
    monkeypatch.setattr("ringhold.api.client._blocking.transactions.transaction_pause_s", lambda *_: 0)
    with pytest.raises(TransactionConflict, match=r"each of its 3 runs within 60 s.*\('a'\)"):
        client.transaction(lambda txn: (txn.get("a"), transfer(client), txn.set("c", "")))
    assert values(client, "c") == [None]


def test_a_function_does_not_run_again_after_a_doubt(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    """It might take effect twice. Without writes, nothing is in doubt."""
    runs, commit = [], Transaction.commit

    def answer_lost(transaction, **options):
        commit(transaction, **options)
        raise in_doubt("no answer", b"id", 1, b"a")

    monkeypatch.setattr(Transaction, "commit", answer_lost)
    with pytest.raises(InDoubt):
        client.transaction(lambda txn: (runs.append(1), txn.set("a", txn.get("a").value + b"0")))
    assert (runs, values(client, "a")) == ([1], [b"100"])
    with pytest.raises(TimedOut) as caught:
        client.transaction(lambda txn: txn.get_many(["missing", "missing too"]))
    assert isinstance(caught.value, Unavailable)


def test_collections_and_views_share_a_transaction(client: Client) -> None:
    """Each has its own keys and values. An object that is changed, but not put, is not stored."""
    accounts, log = client.collection(Account, prefix="account/"), client.namespace("log/").with_codec("json")
    accounts.set("ann", Account(5))

    def function(txn):
        txn.get("ann").value.balance = 0
        txn.set("bob", txn.get("ann").value)
        txn.of(log).set("1", {"copied": txn.get("bob").key.decode()})

    accounts.transaction(function)
    assert [each.value for each in accounts.get_many(["ann", "bob"], atomic=True)] == [Account(5)] * 2
    assert log.transaction(lambda txn: txn.get("1").value) == {"copied": "bob"}
    client.set("account/odd", "[]")
    with pytest.raises(ModelMismatch) as caught:
        accounts.transaction(lambda txn: txn.get("odd"))
    assert caught.value.key == b"account/odd"


@pytest.mark.parametrize(
    ("method", "arguments", "stored"),
    [
        *[("increment", {"by": 2}, each) for each in (None, "5", "-7", "-0", "07", "", "-", " 1", "1" * 5_000)],
        *[("increment", {"by": by}, str(2**63 - 1)) for by in (1, -1, 2**63)],
        *[("patch", {"add": {"a.n": 0.2}}, each) for each in (None, '{"a": {"n": 0.1}, "b": 1.10}', '{"a": 1}', "[]")],
        ("patch", {}, "{}"),
    ],
    ids=lambda each: str(each)[:20],
)
def test_a_function_patches_and_increments_like_the_cluster(client: Client, method, arguments, stored) -> None:
    """The value, the entries, the TTL and the reason of an error are the same."""

    def outcome(key, call):
        if stored is not None:
            client.set(key, stored, {"tag": "t"}, ttl=3_600)
        try:
            call()
        except (Conflict, InvalidRequest, KeyNotFound) as error:
            return type(error), error.reason
        record = client.get(key)
        return record.value, record.indexes, record.ttl_s is None

    inside = outcome("a", lambda: client.transaction(lambda txn: getattr(txn, method)("a", **arguments)))
    assert inside == outcome("b", lambda: getattr(client, method)("b", **arguments))


def test_patches_and_increments_are_part_of_the_run(client: Client) -> None:
    """Each sees the writes before it, and a change by somebody else repeats the function."""
    sums = []

    def function(txn):
        txn.set("a", '{"x": 1, "y": 2}')
        txn.patch("a", {"y": None}, add={"x": 1})
        sums.append((txn.increment("n", ttl=3_600), txn.increment("n", 2)))
        if len(sums) == 1:
            with as_rival():
                client.set("n", "10")

    client.transaction(function)
    assert (sums, values(client, "a"), values(client, "n")) == ([(1, 3), (11, 13)], [b'{"x":2}'], [b"13"])


def test_a_transaction_keeps_the_fields_of_a_newer_model(client: Client) -> None:
    """Only a put of a key that it has not read, or has deleted, replaces the whole record."""
    accounts = client.collection(Account, prefix="account/")
    client.batch([Set(accounts.key(key), '{"balance": 5, "phone": "555"}') for key in "abcd"])

    def function(txn):
        txn.set("a", Account(txn.get("a").value.balance + 1))
        txn.patch("a", add={"balance": 1})
        txn.patch("b", {"balance": 0})
        txn.set("c", Account(1))
        txn.get("d")
        txn.delete("d")
        txn.set("d", Account(2))
        with pytest.raises(ModelMismatch, match="balance"):
            txn.patch("b", {"balance": "none"})

    accounts.transaction(function)
    stored = [each.value for each in client.with_codec("json").scan(prefix="account/")]
    assert stored == [{"balance": 7, "phone": "555"}, {"balance": 0, "phone": "555"}, {"balance": 1}, {"balance": 2}]


@pytest.mark.ci_variants("direct")
@pytest.mark.usefixtures("client")
async def test_concurrent_transfers_keep_the_total(node: NodeProcess, token: str) -> None:
    """Every caller finishes with two runs at most, each transfer counts once, and every reader sees the total."""
    rng, keys, runs = Random(1), list("0123456789"), []
    pairs = [rng.sample(keys, 2) for _ in range(64)]
    async with AsyncClient([node.grpc], token=token, timeout=60) as client:
        accounts = client.collection(Account, prefix="account/")
        await asyncio.gather(*(accounts.set(key, Account(0)) for key in keys))

        async def pay(source: str, target: str) -> int:
            async def function(txn):
                runs.append(source)
                one, other = await asyncio.gather(txn.get(source), txn.get(target))
                txn.set(source, Account(one.value.balance - 1))
                txn.set(target, Account(other.value.balance + 1))

            await accounts.transaction(function)
            return sum(each.value.balance for each in await accounts.get_many(keys, atomic=True))

        assert await asyncio.gather(*(pay(*pair) for pair in pairs)) == [0] * len(pairs)
        expected = [sum((key == target) - (key == source) for source, target in pairs) for key in keys]
        assert [each.value.balance for each in await accounts.get_many(keys)] == expected
        assert len(runs) <= 2 * len(pairs)
        assert not client._sender.transaction_turns


def test_threads_take_turns(client: Client) -> None:
    """None needs a third run, in whichever order it names the keys."""
    runs = []

    def pay(keys: str) -> None:
        def function(txn):
            runs.append(keys)
            for key in keys:
                txn.set(key, str(int(txn.get(key).value) + 1))

        client.transaction(function)

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(pay, ["ab", "ba"] * 4))
    assert values(client, "a", "b") == [b"18", b"18"]
    assert len(runs) <= 16
