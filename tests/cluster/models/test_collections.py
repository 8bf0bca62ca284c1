"""A collection has the methods of the client, with the keys, objects and indexes of its model. On a real node."""

import asyncio
import json
from dataclasses import dataclass, field, replace
from datetime import date

import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.generated_models import KINDS, LIBRARIES, model_plans

from ringhold import (
    AsyncClient,
    Between,
    ChangeRefused,
    Client,
    Collection,
    ConditionNotMet,
    Conflict,
    Delete,
    DuplicateValue,
    Get,
    Increment,
    Index,
    InvalidRequest,
    KeyNotFound,
    ModelMismatch,
    Patch,
    Set,
)

pytestmark = pytest.mark.long

MAY = date(2026, 5, 1)
JUNE = date(2026, 6, 1)


@dataclass
class Place:
    room: str
    shelf: int = 1


@dataclass
class Tool:
    __indexes__ = (Index("name", "name", unique=True), Index("bought", "bought", "name"))
    name: str
    bought: date = MAY
    uses: int = 0
    stock: int = 10
    place: Place = field(default_factory=lambda: Place("shed", 4))


@pytest.fixture(scope="module")
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        yield connected
        for name in ("tool.name", "tool.bought"):
            connected.drop_index(name, wait=False)


@pytest.fixture
def tools(client):
    """Three records, between two of other prefixes."""
    collection = client.collection(Tool, prefix="tool/", index_prefix="tool.")
    collection.delete_range(prefix="")
    collection.ensure_indexes()
    client.batch([Set("tool.", "before"), Set("tool0", "after")])
    collection.batch([Set("a", Tool("axe")), Set("b", Tool("bit")), Set("c", Tool("clamp", JUNE))])
    return collection


def test_a_collection_has_the_methods_of_the_client():
    """A new method of the client is added to collections too, or is listed here."""
    missing = {name for name in vars(Client) if name[0] != "_" and not hasattr(Collection, name)}
    of_the_connection = {"admin", "close", "default_timeout_s", "resolve", "whoami"}
    of_other_values = {
        "collection",
        "counter",
        "election",
        "local",
        "lock",
        "mapping",
        "namespace",
        "rate_limiter",
        "with_codec",
    }
    of_the_catalog = {"cancel_rebuild", "create_index", "drop_index", "index_sizes", "list_indexes", "rebuild_index"}
    without_the_model = {"increment", "transact"}
    assert missing <= of_the_connection | of_other_values | of_the_catalog | without_the_model


def test_ranges_stay_within_the_collection(tools, client):
    """Also open ones. A scan is paged like a query."""
    first = tools.scan(limit=2)
    assert [(each.key, each.value) for each in first] == [(b"a", Tool("axe")), (b"b", Tool("bit"))]
    assert list(tools.scan(page_token=first.next_page_token)) == [tools.get("c")]
    assert list(tools.scan(end="c", keys_only=True, descending=True)) == [b"b", b"a"]
    assert (tools.count(), tools.count(start="b"), tools.exists("a"), tools.exists("z")) == (3, 2, True, False)
    with pytest.raises(InvalidRequest):
        tools.delete_range()
    assert (tools.delete_range(start="b"), client.exists("tool0")) == (2, True)


def test_matches_are_counted_and_deleted_in_the_terms_of_the_model(tools):
    """A call that would select more than was meant deletes nothing."""
    assert tools.count_matches("bought", {"bought": Between(end=JUNE)}) == 2
    assert tools.count_by_value("bought") == [(MAY, 2), (JUNE, 1)]
    assert tools.explain_query("bought", "2026-06-01").matches == 1
    with pytest.raises(TypeError, match="did you mean 'where'"):
        tools.delete_matches("bought", MAY, wher={"name": "axe"})
    with pytest.raises(ModelMismatch):
        tools.delete_matches("name", None)
    with pytest.raises(InvalidRequest):
        tools.delete_matches("name")
    assert tools.delete_matches("name", whole_index=True, dry_run=True) == 3
    assert tools.delete_matches("bought", MAY, where={"name": "axe"}) == 1
    assert [each.key for each in tools.find("name", page_size=1)] == [b"b", b"c"]


def test_nothing_is_deleted_by_the_default_of_another_model(tools, client):
    """The index has the record under May, and the model shows it with June."""

    @dataclass
    class LaterTool(Tool):
        bought: date = JUNE

    client.set("tool/d", '{"name": "drill"}')
    later = client.collection(LaterTool, prefix="tool/", index_prefix="tool.")
    with pytest.raises(Conflict, match="would miss records"):
        later.ensure_indexes()
    later.ensure_indexes(check_records=False)
    with pytest.raises(ChangeRefused, match="rebuild_indexes"):
        later.delete_matches("bought", MAY)
    with pytest.raises(ChangeRefused, match="rebuild_indexes"):
        later.delete_matches("name", "drill", where={"bought": MAY})
    assert later.delete_matches("name", "axe") == 1
    assert tools.delete_matches("bought", MAY) == 2


@pytest.mark.usefixtures("tools")
@pytest.mark.parametrize(("index_prefix", "error"), [("tool.", ChangeRefused), ("none.", Conflict)])
def test_a_missing_or_foreign_index_gives_no_answer(client, index_prefix, error):
    """It would be 0, or be about the records of another collection."""
    other = client.collection(Tool, prefix="other tool/", index_prefix=index_prefix)
    for method in (other.count_matches, other.count_by_value, other.delete_matches, other.explain_query):
        with pytest.raises(error):
            method("name", "axe")
    with pytest.raises(error):
        other.watch(index=("name", "axe"))


def test_a_batch_sends_nothing_that_bypasses_the_model(tools):
    """What the cluster refuses is the result of its operation."""
    for wrong, error in [
        (Set("e", Tool("e", uses="x")), ModelMismatch),
        (Set("e", b"{}"), TypeError),
        (Patch("a", {"uses": "x"}), TypeError),
        (Increment("e"), TypeError),
    ]:
        with pytest.raises(error):
            tools.batch([Set("d", Tool("drill")), wrong])
    assert tools.count() == 3
    duplicate, record, _ = tools.batch(iter([Set("d", Tool("axe")), Get("a"), Delete("b")]), raise_on_error=False)
    assert (type(duplicate), record, tools.count()) == (DuplicateValue, tools.get("a"), 2)


def test_changes_keep_the_rest_of_a_record(tools, client):
    """Its unknown fields, its TTL and its explicit entries. They return what a read would."""
    client.set("tool/a", '{"name": "axe", "new": 1}', {"tool.tag": "x"})
    tools.touch("a", 3_600)
    assert tools.update("a", lambda tool: replace(tool, bought="2026-06-01")) == Tool("axe", JUNE)
    returned = tools.patch("a", add={"uses": 1}, upsert=True, ttl=1, return_record=True)
    assert replace(returned, ttl_s=None) == replace(tools.get("a"), ttl_s=None)
    stored = tools.delete("a", return_previous=True).previous
    assert (json.loads(stored.value)["new"], stored.decoded_indexes) == (1, {"tool.tag": ["x"]})
    assert tools.decoded(stored).value == Tool("axe", JUNE, uses=1)
    assert stored.ttl_s > 3_000


def test_an_upsert_starts_from_the_defaults_of_the_model(tools):
    """It needs the required fields, also if the cluster could apply the patch by itself."""
    for call, error in [
        (lambda: tools.patch("d", add={"uses": 1}, upsert=True), ModelMismatch),
        (lambda: tools.patch("d", {"name": "axe"}, upsert=True), DuplicateValue),
        (lambda: tools.patch("d", {"name": "drill"}, upsert=True, if_version=1), ConditionNotMet),
        (lambda: tools.patch("d", {"name": "drill"}, ttl=5), InvalidRequest),
        (lambda: tools.patch("d", {"name": "drill"}, return_record=True), KeyNotFound),
        (lambda: tools.update("d", lambda tool: tool), KeyNotFound),
        (lambda: tools.update("d", lambda _: None, default=None), TypeError),
    ]:
        with pytest.raises(error):
            call()
    assert not tools.exists("d")
    record = tools.patch(
        "d", {"name": "drill", "place.room": "van"}, add={"stock": -1}, upsert=True, return_record=True
    )
    assert record == tools.get("d")
    assert record.value == Tool("drill", stock=9, place=Place("van", 4))
    tools.patch("e", {"name": "edger"}, upsert=True, ttl=3_600)
    assert tools.get("e").ttl_s > 3_000


def test_an_upsert_builds_required_objects(client):
    """A key of a dictionary is not taken for the field of the same name."""

    class Stock(pydantic.BaseModel):
        total: int = pydantic.Field(alias="Total")
        place: Place
        sold: dict[str, int]
        bought: dict[str, int]

    stocks = client.collection(Stock, prefix="tool stock/")
    stocks.patch(
        "a", {"place.room": "van", "bought.total": 1}, add={"total": 2, "place.shelf": 1, "sold.total": 3}, upsert=True
    )
    assert stocks.get("a").value == Stock(Total=2, place=Place("van", 2), sold={"total": 3}, bought={"total": 1})


def test_a_patch_stores_all_elements_of_an_iterator(client):
    """An upsert uses its values several times."""
    model = pydantic.create_model("Sizes", flat=list[int], nested=dict[str, list[int]])
    sizes = client.collection(model, prefix="tool sizes/")
    sizes.patch("a", {"flat": map(int, "12"), "nested": {"x": iter([3])}}, upsert=True)
    assert sizes.get("a").value == model(flat=[1, 2], nested={"x": [3]})


async def test_concurrent_upserts_and_updates_lose_nothing(tools, shared_one):
    """One of them creates the record. A function that changes its argument leaves the default as it is."""

    def use(tool):
        tool.uses += 1
        return tool

    default = Tool("drill")
    async with AsyncClient(shared_one.grpc, timeout=60) as client:
        same = client.collection(Tool, prefix="tool/", index_prefix="tool.")
        patches = [
            same.patch("d", {"name": "drill"}, add={"uses": 1}, upsert=True, return_record=each)
            for each in (True, False) * 2
        ]
        await asyncio.gather(*patches, *(same.update("d", use, default=default) for _ in range(4)))
    assert (tools.get("d").value.uses, default.uses) == (8, 0)


@pytest.mark.parametrize(
    "selection", [{}, {"key": "c"}, {"prefix": "c"}, {"index": ("name", "clamp")}, {"index": ("bought", JUNE)}], ids=str
)
def test_a_watch_has_objects(tools, client, selection):
    """For the present records, and before and after each change."""
    tools.delete_range(end="c")
    with tools.watch(**selection, with_present=True, with_previous=True) as watch:
        before = tools.get("c")
        assert watch.poll(60).record == before
        client.set("tool0", "changed")
        tools.patch("c", add={"uses": 1})
        change = watch.poll(60)
        assert (change.key, change.previous.value, change.record.value.uses) == (b"c", before.value, 1)
        tools.delete("c")
        assert watch.poll(60).record is None


def test_a_record_that_does_not_fit_is_named_or_skipped(tools, client):
    """A write that has to load it stores nothing."""
    errors = []
    with tools.watch("b") as strict, tools.watch("b", on_mismatch=errors.append) as lenient:
        version = client.set("tool/b", '{"name": "bit", "stock": "many"}')
        for call in (
            lambda: list(tools.scan()),
            lambda: strict.poll(60),
            lambda: tools.update("b", lambda tool: tool),
            lambda: tools.patch("b", add={"uses": 1}, return_record=True),
        ):
            with pytest.raises(ModelMismatch, match="tool/b"):
                call()
        assert [each.key for each in tools.scan(on_mismatch=errors.append)] == [b"a", b"c"]
        tools.set("b", Tool("bit"), if_version=version)
        assert strict.poll(60).record.value == lenient.poll(60).record.value == Tool("bit")
    assert [each.field for each in errors] == ["stock", "stock"]


WRITES = {
    "set": lambda records, value: records.set("k", value),
    "batch": lambda records, value: records.batch([Set("k", value)]),
    "update": lambda records, value: records.update("k", lambda _: value, default=None),
}


@pytest.mark.parametrize("library", LIBRARIES)
def test_each_write_stores_what_was_meant_or_nothing(client, library):
    """P18 over drawn models, for a new record and over one."""

    @settings(max_examples=settings().max_examples // 8, suppress_health_check=list(HealthCheck), deadline=None)
    @given(st.data(), model_plans(library, KINDS), st.permutations(list(WRITES)))
    def run(data, plan, writes):
        records = client.collection(plan.build(), prefix="drawn/", on_loss="refuse")
        records.delete("k")
        for name in writes:
            before = client.get("drawn/k", default=None)
            value = records.model(**data.draw(plan.arguments()))
            try:
                WRITES[name](records, value)
            except ModelMismatch:
                assert not plan.is_sound
                assert client.get("drawn/k", default=None) == before
            else:
                assert records.get("k").value == value

    run()


def test_a_filter_is_in_the_terms_of_the_model_in_each_method(tools, client):
    """A record that lacks a field matches by its default. A filter that does not fit the model deletes nothing."""
    client.set("tool/d", '{"name": "drill", "bought": "2026-06-01"}')
    tools.patch("b", {"stock": 0})
    in_stock = {"stock": {"$gt": 5}}
    assert [each.key for each in tools.scan(filter=in_stock)] == [b"a", b"c", b"d"]
    assert [each.key for each in tools.find("bought", JUNE, filter=in_stock)] == [b"c", b"d"]
    assert tools.count(filter=in_stock) == tools.count_matches("name", filter=in_stock) == 3
    assert tools.count_by_value("bought", filter=in_stock) == [(MAY, 1), (JUNE, 2)]
    assert tools.explain_query("bought", MAY, filter=in_stock).matches == 1
    for wrong in ({"stok": {"$ne": 0}}, {"stock": {"$ne": "0"}}):
        with pytest.raises(ModelMismatch):
            tools.delete_range(prefix="", filter=wrong)
        with pytest.raises(ModelMismatch):
            tools.delete_matches("bought", MAY, filter=wrong)
    assert tools.delete_matches("bought", MAY, filter=in_stock) == 1
    assert tools.delete_range(prefix="", filter={"stock": {"$ne": 10}}) == 1
    assert list(tools.scan(keys_only=True)) == [b"c", b"d"]
