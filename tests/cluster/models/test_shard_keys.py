"""A collection with a shard key asks one partition, and has the same records as one without (P19). On real nodes."""

import json
import re
from collections import Counter
from dataclasses import dataclass, make_dataclass, replace
from datetime import date
from decimal import Decimal
from enum import Enum
from io import BytesIO
from random import Random
from uuid import UUID

import pydantic
import pytest
from support.command_line import runner_for
from support.nodes import metrics_of, node_processes, running_nodes

from ringhold import (
    AccessDenied,
    AnyOf,
    AsyncClient,
    Between,
    ChangeRefused,
    Client,
    Conflict,
    Delete,
    DuplicateValue,
    Get,
    Grant,
    Index,
    InvalidRequest,
    KeyNotFound,
    MigrationFailed,
    ModelMismatch,
    Right,
    Role,
    Set,
    StartsWith,
    Touch,
)
from ringhold.api.bulk import export_file, import_file
from ringhold.ring.hashing import partition_of

pytestmark = pytest.mark.long

PARTITIONS = 4
MOVE_IT = r"can't change: .* key_for\(new_value, key\) in one transaction"


@dataclass
class Order:
    __indexes__ = (
        Index("customer", "customer", "total"),
        Index("total", "total"),
        Index("total_customer", "total", "customer"),
        Index("receipt", "receipt", unique=True),
    )
    customer: str
    total: int = 0
    receipt: str | None = None


@pytest.fixture(scope="module")
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        yield connected


def orders_of(client, name="orders", shard_key="customer"):
    return client.collection(Order, prefix=f"{name}/", index_prefix=f"{name}.", shard_key=shard_key)


@pytest.fixture
def orders(client):
    """Two of ann, and one of bob."""
    collection = orders_of(client)
    collection.delete_range(prefix="")
    collection.ensure_indexes()
    collection.shard("ann").batch([Set("1", Order("ann", 1)), Set("2", Order("ann", 2))])
    collection.set(collection.key_for("bob", "1"), Order("bob", 1))
    return collection


def keys(records):
    return [each.key for each in records]


def stored(client, prefix="orders/"):
    return {each.key: each.value for each in client.scan(prefix=prefix)}


def metrics(node, names):
    text = metrics_of(node)
    return [sum(map(float, re.findall(rf"^{each}(?:{{.*}})? (\S+)$", text, re.MULTILINE))) for each in names]


def test_keys_have_the_shard_only_in_the_whole_collection(client, orders):
    ann = orders.shard("ann")
    assert list(stored(client)) == [b"orders/{ann}/1", b"orders/{ann}/2", b"orders/{bob}/1"]
    assert keys(orders.scan()) == [b"{ann}/1", b"{ann}/2", b"{bob}/1"]
    assert keys(orders.find("total", 1)) == [b"{ann}/1", b"{bob}/1"]
    assert keys(orders.get_many([b"{bob}/1"])) == [b"{bob}/1"]
    assert keys(ann.scan()) == keys(ann.find("total")) == list(ann.scan(keys_only=True)) == [b"1", b"2"]
    assert keys(ann.scan(start="2")) == [b"2"]
    assert (ann.count(), ann.count_matches("total", 1), ann.count_matches("customer", "bob")) == (2, 1, 0)
    assert ann.batch([Get("2"), Touch("2", 600)])[0].value == Order("ann", 2)
    assert ann.delete_matches("total", 1) == 1
    assert ann.delete_range(prefix="") == 1
    assert keys(orders.scan()) == [b"{bob}/1"]


def test_a_key_of_the_other_kind_is_refused(orders):
    """It would find nothing, or store a record that nobody finds."""
    calls = [
        *(lambda it, key, name=name: getattr(it, name)(key) for name in ("get", "exists", "delete", "watch", "key")),
        *(lambda it, key, name=name: getattr(it, name)(prefix=key) for name in ("scan", "count", "watch")),
        *(lambda it, key, kind=kind: it.batch([kind(key)]) for kind in (Get, Delete)),
        lambda it, key: it.get_many([key]),
        lambda it, key: it.set(key, Order("ann")),
        lambda it, key: it.batch([Set(key, Order("ann"))]),
        lambda it, key: it.update(key, lambda old: old),
        lambda it, key: it.patch(key, {"total": 5}),
        lambda it, key: it.touch(key, 60),
        lambda it, key: it.delete_range(start=key, end=key + "z"),
        lambda it, key: it.transaction(lambda tx: tx.get(key)),
        lambda it, key: it.transaction(lambda tx: tx.delete(key)),
    ]
    for call in calls:
        with pytest.raises(ModelMismatch, match=r"lacks the value of the shard key Order.customer: .*shard\(value\)"):
            call(orders, "1")
        with pytest.raises(ModelMismatch, match="begins with a shard"):
            call(orders.shard("ann"), "{ann}/1")


def test_shards_need_a_shard_key_and_replace_hash_tags(client, orders):
    plain = orders_of(client, shard_key=None)
    for call in (lambda: plain.shard("a"), lambda: plain.key_for("a", "1"), lambda: plain.migrate(move_to_shards=True)):
        with pytest.raises(ModelMismatch, match="has no shards"):
            call()
    with pytest.raises(ChangeRefused, match="give this collection the same shard_key"):
        plain.ensure_indexes()
    with pytest.raises(ModelMismatch, match="is one shard already"):
        orders.shard("ann").shard("bob")
    with pytest.raises(ModelMismatch, match="not hash_tag"):
        orders.find("customer", "ann", hash_tag="bob")
    with pytest.raises(InvalidRequest, match="has a brace"):
        client.namespace("{eu}/").collection(Order, prefix="orders/", shard_key="customer")


def test_a_query_with_one_value_asks_one_partition(orders):
    one = [
        orders.explain_query("customer", "ann"),
        orders.explain_query("customer", {"customer": AnyOf("ann"), "total": Between(1)}),
        orders.explain_query("total_customer", (1, "ann")),
        orders.explain_query("total", where={"customer": "ann"}),
        orders.shard("ann").explain_query("total"),
    ]
    assert [(each.partitions, sum(node.partitions for node in each.nodes)) for each in one] == [(1, 1)] * len(one)
    assert {each.route for each in one} == {"ONE_PARTITION"}
    for selection in (AnyOf("ann", "bob"), StartsWith("ann"), Between("ann", "ann", include_end=True)):
        assert orders.explain_query("customer", selection).partitions == PARTITIONS


def test_a_transaction_of_one_customer_is_one_command(client, shared_one, orders):
    """Also with a second collection. With another customer it is an attempt over partitions."""
    carts = client.collection(make_dataclass("Cart", [("owner", str)]), prefix="carts/", shard_key="owner")

    def check_out(tx, customer):
        tx.patch("1", add={"total": 1})
        tx.set("3", Order("ann", tx.get("2").value.total))
        tx.of(carts.shard(customer)).set("cart", carts.model(customer))

    def cost(customer):
        names = ("ringhold_commit_duration_seconds_count", "ringhold_transaction_attempts_total")
        before = metrics(shared_one, names)
        orders.shard("ann").transaction(lambda tx: check_out(tx, customer))
        return [now - earlier for now, earlier in zip(metrics(shared_one, names), before, strict=True)]

    commands, attempts = zip(*[cost("ann") for _ in range(3)], strict=True)
    assert (min(commands), max(attempts)) == (1, 0)  # the node proposes commands of its own, too
    other = next(it for it in "abcdefgh" if partition_of(it.encode(), PARTITIONS) != partition_of(b"ann", PARTITIONS))
    commands, attempts = cost(other)
    assert commands > 1
    assert attempts >= 1


def test_no_write_changes_a_shard_key(client, orders):
    before = stored(client)
    for records, key, new in ((orders, "{ann}/1", "{ann}/new"), (orders.shard("ann"), "1", "new")):
        calls = [
            lambda it, key, new: it.set(key, Order("bob")),
            lambda it, key, new: it.batch([Set(new, Order("ann")), Set(key, Order("bob"))]),
            lambda it, key, new: it.update(key, lambda old: replace(old, customer="bob")),
            lambda it, key, new: it.update(new, lambda old: old, default=Order("bob")),
            lambda it, key, new: it.patch(key, {"customer": "bob"}),
            lambda it, key, new: it.patch(new, {"customer": "bob"}, upsert=True),
            lambda it, key, new: it.transaction(lambda tx: tx.set(key, Order("bob"))),
            lambda it, key, new: it.transaction(lambda tx: tx.patch(key, {"customer": "bob"})),
        ]
        for call in calls:
            with pytest.raises(ModelMismatch, match=MOVE_IT):
                call(records, key, new)
    for moves in (False, True):
        with pytest.raises(MigrationFailed, match=f"3 of .*{MOVE_IT}"):
            orders.migrate(lambda it: it | {"customer": "cy"}, move_to_shards=moves)
    with pytest.raises(ModelMismatch, match="must have 1 to 256 bytes"):
        orders.patch("{ann}/1", {"customer": ""})
    assert stored(client) == before
    assert orders.patch("{ann}/1", {"customer": "ann", "total": 7}, return_record=True).value == Order("ann", 7)


def test_the_loaded_object_decides(client):
    """With its validators, defaults and earlier names. A patch of a parent or a sum changes a shard key, too."""

    class Mail(pydantic.BaseModel):
        address: str = "ann@a.org"
        domain: str = pydantic.Field("a.org", validation_alias=pydantic.AliasChoices("domain", "host"))

        @pydantic.model_validator(mode="after")
        def derive(self):
            self.domain = self.address.partition("@")[2].lower() or self.domain
            return self

    mails = client.collection(Mail, prefix="mails/", shard_key="domain")
    mails.shard("a.org").set("1", Mail(address="bob@A.ORG"))
    with pytest.raises(ModelMismatch, match=MOVE_IT):
        mails.shard("a.org").patch("1", {"address": "bob@b.org"})
    client.batch([Set("mails/default", "{}"), Set("mails/earlier", '{"address": "", "host": "c.org"}')])
    assert mails.migrate(move_to_shards=True).rewritten == 2
    assert keys(mails.scan()) == [b"{a.org}/1", b"{a.org}/default", b"{c.org}/earlier"]

    account = make_dataclass("Account", [("id", int)])
    model = make_dataclass("Payment", [("account", account)])
    payments = client.collection(model, prefix="payments/", shard_key="account.id").shard(1)
    payments.set("a", model(account(1)))
    for patch in ({"add": {"account.id": 1}}, {"changes": {"account.id": 2}}, {"changes": {"account": account(2)}}):
        with pytest.raises(ModelMismatch, match=MOVE_IT):
            payments.patch("a", **patch)


class Region(Enum):
    EU = "eu"
    US = "us"


ID = UUID(int=0xABC)


@pytest.mark.parametrize(
    ("kind", "value", "other", "equals"),
    [
        (int, 1, 2, [1.0, Decimal("1.00"), AnyOf(1, 1.0)]),
        (int, 2**64 + 1, 2**64, [Decimal(2**64 + 1)]),
        (UUID, ID, UUID(int=1), [ID.hex.upper()]),
        (date, date(2026, 1, 2), date(2026, 1, 3), ["2026-01-02"]),
        (Region, Region.EU, Region.US, ["eu"]),
    ],
    ids=["int", "large", "UUID", "date", "enum"],
)
def test_all_that_an_index_takes_for_equal_finds_the_record(client, kind, value, other, equals):
    model = pydantic.create_model("Typed", field=(kind, ...))
    model.__indexes__ = (Index("typed", "field"),)
    typed = client.collection(model, prefix="typed/", shard_key="field")
    typed.batch([Set(typed.key_for(each, "k"), model(field=each)) for each in (value, other)])
    typed.ensure_indexes()
    try:
        for each in (value, *equals):
            assert [record.value.field for record in typed.find("typed", each)] == [value]
        assert typed.explain_query("typed", value).partitions == 1
    finally:
        client.drop_index("typed", wait=True)
        typed.delete_range(prefix="")


def test_a_watch_of_a_shard_has_its_changes_only(orders):
    ann = orders.shard("ann")
    with ann.watch() as own, ann.watch(index=("total", 9)) as by_index, orders.watch("{bob}/1") as one:
        orders.patch("{bob}/1", {"total": 9})
        ann.patch("2", {"total": 9})
        assert [each.poll(60).key for each in (own, by_index, one)] == [b"2", b"2", b"{bob}/1"]


def test_unique_values_are_unique_in_all_shards_and_move_with_their_record(orders):
    orders.shard("ann").patch("1", {"receipt": "r"})
    with pytest.raises(DuplicateValue):
        orders.shard("bob").patch("1", {"receipt": "r"})
    assert keys(orders.shard("bob").find("receipt", "r")) == []

    def move(tx):
        tx.set(orders.key_for("bob", "2"), replace(tx.get("{ann}/1").value, customer="bob"))
        tx.delete("{ann}/1")

    orders.transaction(move)
    assert keys(orders.find("receipt", "r")) == [b"{bob}/2"]
    assert keys(orders.shard("bob").find("receipt", "r")) == [b"2"]


@pytest.mark.parametrize("key", ["7", "~7", "{}/7", "{ann}7", "{al}/7", "{zed}/7", "{ann}/{ann}/7"])
def test_a_record_outside_of_its_shard_stops_new_collections(client, orders, key):
    """No route finds it, `check` lists it, and `migrate` moves it."""
    orders.delete("{bob}/1")
    client.set(f"orders/{key}", '{"customer": "ann", "total": 7, "later": true}', {"tag": "x"}, ttl=600)
    new = orders_of(client)
    calls = (new.ensure_indexes, new.rebuild_indexes, lambda: next(new.shard("ann").find("total")))
    for call in (*calls, lambda: new.count_matches("customer", "ann"), lambda: new.delete_matches("customer", "ann")):
        with pytest.raises(Conflict, match=r"queries would miss records.*migrate\(move_to_shards=True\)"):
            call()
    with pytest.raises(ModelMismatch, match="belongs at"):
        list(orders.scan())
    assert [(each.key, each.field) for each in orders.check()] == [(key.encode(), "customer")]
    if not key.startswith("{"):
        assert orders.count_matches("customer", "ann") == orders.count_matches("customer", AnyOf("ann", "x")) == 2
    new.ensure_indexes(check_records=False)
    assert new.count_matches("customer", "nobody") == 0

    with pytest.raises(MigrationFailed, match=r"1 of .*belongs at"):
        new.migrate()
    assert new.migrate(move_to_shards=True, dry_run=True).rewritten == new.migrate(move_to_shards=True).rewritten == 1
    (moved,) = orders_of(client).find("customer", ("ann", 7))
    assert (moved.indexes, moved.ttl_s) == ({"tag": [b"x"]}, pytest.approx(600, abs=200))
    assert json.loads(client.get(orders.key(moved.key)).value)["later"]
    assert (orders.count(), orders.check()) == (3, [])


def test_a_record_that_the_client_has_changed_is_an_error(client, orders):
    client.patch("orders/{ann}/2", {"customer": "bob"})
    for read in (lambda: orders.get("{ann}/2"), lambda: list(orders.find("customer", AnyOf("bob", "cy")))):
        with pytest.raises(ModelMismatch, match=r"belongs at 'orders/\{bob\}/2'"):
            read()
    assert isinstance(orders.batch([Get("{ann}/2")], raise_on_error=False)[0], InvalidRequest)
    with pytest.raises(Conflict, match=r"queries would miss records.*belongs at"):
        orders_of(client).ensure_indexes()


def test_a_collection_gets_a_shard_key_later(client):
    """A record stays if it has no shard, or if its key is taken. One that changes meanwhile moves with the change."""
    old, new = orders_of(client, "later", None), orders_of(client, "later")
    old.ensure_indexes()
    old.batch([Set("1", Order("ann", 1, "r")), Set("2", Order("ann")), Set("3", Order("")), Set("4", Order("bob"))])
    old.set("{bob}/4", Order("bob", 4))
    changes = [lambda: old.patch("2", {"total": 2})]

    def interfere(_):
        while changes:
            changes.pop()()

    with pytest.raises(MigrationFailed) as failure:
        new.migrate(interfere, move_to_shards=True)
    assert keys(failure.value.progress.problems) == [b"3", b"4"]
    old.batch([Delete("3"), Delete("4")])
    with pytest.raises(ChangeRefused, match=r"has got a shard key.*rebuild_indexes"):
        new.ensure_indexes()
    assert {each.prefix for each in new.rebuild_indexes()} == {each.prefix for each in new.ensure_indexes()}
    assert [each.value.total for each in new.find("customer", "ann")] == [1, 2]
    with pytest.raises(DuplicateValue):
        new.shard("bob").patch("4", {"receipt": "r"})
    with pytest.raises(Conflict, match=r"belongs at 'later/\{1\}/1' by the shard key Order.total"):
        orders_of(client, "later", "total").ensure_indexes()


def test_copies_keep_their_shards(client, shared_one, orders, tmp_path, monkeypatch, capsysbinary):
    """Those of an export, and of a backup that is restored under another prefix."""
    before, file = stored(client), BytesIO()
    export_file(client, file, prefix="orders/")
    orders.delete_range(prefix="")
    import_file(client, BytesIO(file.getvalue()))
    assert stored(client) == before
    run = runner_for([shared_one.grpc], monkeypatch, capsysbinary)
    assert run("backup", "create", str(tmp_path)).code == 0
    restored = run(
        "backup", "restore", str(tmp_path), "--prefix", "orders/", "--to-prefix", "copy/", "--ttl", "elapsed"
    )
    assert restored.code == 0
    copies = orders_of(client, "copy")
    copies.ensure_indexes()
    assert keys(copies.find("customer", "ann")) == keys(orders.find("customer", "ann")) == [b"{ann}/1", b"{ann}/2"]


def test_a_user_may_have_one_shard(tmp_path):
    with running_nodes(node_processes(tmp_path, 1, ["--partitions", "4"])) as (node,):
        with Client(node.grpc, timeout=60) as nobody:
            token = nobody.admin.create_user("root", roles=["admin"])
        with Client(node.grpc, token=token, timeout=60) as root:
            orders = orders_of(root)
            orders.ensure_indexes()
            orders.shard("ann}/2").set("1", Order("ann}/2"))
            grants = [Grant(right, orders.shard("ann").prefix) for right in (Right.READ, Right.WRITE)]
            root.admin.change_access(Role("ann", (*grants, Grant(Right.QUERY, b"orders."))))
            token = root.admin.create_user("ann", roles=["ann"])
            root.admin.change_access(Role("shop", (Grant(Right.READ, b"orders/"), Grant(Right.QUERY, b"orders."))))
            shop_token = root.admin.create_user("shop", roles=["shop"])
        with Client(node.grpc, token=shop_token, timeout=60) as shop:
            assert orders_of(shop).count_by_value("customer") == [("ann}/2", 1)]
            assert orders_of(shop).count_matches("customer") == 1
        with Client(node.grpc, token=token, timeout=60) as client:
            orders = orders_of(client)
            orders.shard("ann").set("1", Order("ann"))
            assert keys(orders.find("customer", "ann")) == keys(orders.find("total", 0)) == [b"{ann}/1"]
            assert orders.shard("ann").count() == 1
            for counted in (orders, orders.shard("ann")):  # like `find`, they skip the record of the other shard
                assert counted.count_matches("total", 0) == counted.count_matches("total", filter={"total": 0}) == 1
                assert (
                    counted.count_by_value("total") == counted.count_by_value("total", filter={"total": 0}) == [(0, 1)]
                )
            with pytest.raises(AccessDenied):
                orders.shard("ann}/2").get("1")
            # Its indexes have another default, which only a user who may read all records can check against them.
            newer = make_dataclass("Order", [("total", int, 1)], bases=(Order,))
            orders = client.collection(newer, prefix="orders/", index_prefix="orders.", shard_key="customer")
            assert keys(orders.shard("ann").find("customer", ("ann", 5))) == []
            orders.ensure_indexes()


async def test_the_asynchronous_client_has_shards(shared_one, orders):
    async with AsyncClient(shared_one.grpc, timeout=60) as client:
        ann = orders_of(client).shard("ann")
        await ann.transaction(lambda tx: tx.patch("1", add={"total": 5}))
        assert [(each.key, each.value.total) async for each in ann.find("total")] == [(b"2", 2), (b"1", 6)]


CUSTOMERS = ("ann", "Ann", "ann ", "{ann}", "%7Bann%7D", "a/b", "a}/b", "}", "1", "1.0", "é", "e\u0301", "\0")


def outcome(call, *arguments):
    try:
        result = call(*arguments)
    except (KeyNotFound, DuplicateValue) as error:
        return type(error)
    return result if isinstance(result, Order) else None


def random_write(random, customer):
    """A function of a collection and a key."""
    order = Order(customer, random.randrange(3), random.choice([None, None, f"r{random.randrange(9)}"]))
    return random.choice(
        [
            lambda it, key: it.set(key, order),
            lambda it, key: it.batch([Set(key, order)], raise_on_error=False),
            lambda it, key: it.update(key, lambda old: replace(old, total=old.total + 1), default=order),
            lambda it, key: it.patch(key, {"receipt": order.receipt}, add={"total": 1}),
            lambda it, key: it.patch(key, {"customer": customer}, upsert=True),
            lambda it, key: it.transaction(lambda tx: tx.patch(key, {"total": order.total})),
            lambda it, key: it.delete(key),
        ]
    )


def random_query(random, customer):
    """The name, the value and `where`."""
    total = random.choice([random.randrange(3), Between(1), AnyOf(0, 2)])
    who = random.choice([customer, customer, AnyOf(customer, random.choice(CUSTOMERS)), StartsWith(customer)])
    return random.choice(
        [
            ("customer", who, None),
            ("customer", (customer, total), None),
            ("total_customer", (random.randrange(3), who), None),
            ("total", total, {"customer": who}),
            ("customer", who, {"customer": random.choice(CUSTOMERS)}),
            ("receipt", f"r{random.randrange(9)}", random.choice([None, {"customer": customer}])),
        ]
    )


def paged(collection, name, value, **options):
    """The objects of a query, with a new iterator for each two."""
    found, token = [], None
    while True:
        page = collection.find(name, value, limit=2, page_token=token, **options)
        found += [each.value for each in page]
        if (token := page.next_page_token) is None:
            return found


def compare_with_unsharded(client, seed, steps):
    """The collection without a shard key has the same keys, so that the order is the same. It always asks everybody."""
    random = Random(seed)
    sharded, plain = orders_of(client), orders_of(client, "plain", None)
    for each in (sharded, plain):
        each.delete_range(prefix="")
        each.ensure_indexes()
    seen = Counter()
    for _ in range(steps):
        customer, key = random.choice(CUSTOMERS), random.choice(["1", "{2}", "a/3"])
        write, whole, shard = random_write(random, customer), sharded.key_for(customer, key), sharded.shard(customer)
        assert outcome(write, *random.choice([(sharded, whole), (shard, key)])) == outcome(write, plain, whole)

        name, value, where = random_query(random, customer)
        descending = random.random() < 0.5
        expected = [each.value for each in plain.find(name, value, where=where, descending=descending)]
        own = [each for each in expected if each.customer == customer]
        assert paged(sharded, name, value, where=where, descending=descending) == expected
        assert paged(shard, name, value, where=where, descending=descending) == own
        assert [each.count_matches(name, value, where=where) for each in (sharded, shard)] == [len(expected), len(own)]
        assert sharded.count_by_value(name, value, where=where) == plain.count_by_value(name, value, where=where)
        if expected:
            seen[sharded.explain_query(name, value, where=where).partitions] += 1
        if random.random() < 0.05:
            assert {each.delete_matches(name, value, where=where) for each in (sharded, plain)} == {len(expected)}
    assert [(each.key, each.value) for each in sharded.scan()] == [(each.key, each.value) for each in plain.scan()]
    assert seen[1], "no query of one partition has found a record"
    assert seen.total() > seen[1], "no query of all partitions has found a record"


def test_it_has_the_records_of_a_collection_without_a_shard_key(client):
    compare_with_unsharded(client, seed=0, steps=60)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(1, 4))
def test_it_has_the_same_records_on_three_nodes(shared_three, seed):
    with Client([node.grpc for node in shared_three], timeout=60) as client:
        compare_with_unsharded(client, seed, steps=200)
