"""Generated filters, orders, sums and list changes give MongoDB's results (P19). `make mongodb-test` runs this file.

Ringhold has the documents twice: under a prefix with indexes, and under one without. MONGODB_SEED=5 draws other cases.
"""

import json
import os
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Context, Decimal
from functools import partial
from random import Random

import pytest
from bson import Decimal128
from external.mongodb import generated
from external.mongodb.generated import any_filter, as_bson
from external.mongodb.server import running_mongodb
from model.filters import as_meant
from msgspec import to_builtins
from pymongo import ReturnDocument
from pymongo.errors import WriteError

from ringhold import Conflict, InvalidRequest
from ringhold.core.language.documents.edits import element_filter
from ringhold.core.language.filters.parsing import filter_text
from ringhold.testing import LocalCluster

# Drawn filters make this mistake on purpose.
pytestmark = pytest.mark.filterwarnings("ignore:numbers are stored as text", "ignore:.*sampled record")

SEED = int(os.environ.get("MONGODB_SEED", "0"))
DOCUMENTS = 80
FILTERS = 6_000
ORDERS = 1_500
UNIONS = 300
SUMS = 1_500
LIST_CHANGES = 1_500
CHANGES_BY_FILTER = 50
FIRST_CHANGES = 300

INDEXES = (
    *(["number"], ["text"], ["mixed"], ["price:number"], ["time:datetime"], ["uuid:uuid"], ["inner.number"]),
    *(["numbers"], ["texts"], ["prices:number"], ["items.number"], ["items.text", "items.number"]),
    *(["text", "number"], ["number", "price:number"], ["texts", "time:datetime"], ["uuid:uuid", "text", "number"]),
)
ORDERS_BY_INDEX = (
    *(((), (field,)) for field in ("number", "text", "price", "time", "uuid", "inner.number")),
    *((("text",), ("number",)), (("number",), ("price",)), (("texts",), ("time",))),
    *((("uuid",), ("text", "number")), (("uuid", "text"), ("number",)), ((), ("text", "number"))),
)
"""The fields that get values, and those of the order."""


@pytest.fixture(scope="module")
def mongodb(tmp_path_factory):
    with running_mongodb(tmp_path_factory.mktemp("mongodb")) as database:
        yield database


@pytest.fixture(scope="module")
def client():
    with LocalCluster(3) as cluster, cluster.client() as client:
        for prefix in ("indexed/", "changed/"):
            for fields in INDEXES:
                client.create_index(prefix + "+".join(fields), prefix=prefix, fields=fields)
        yield client


@pytest.fixture
def random(request):
    return Random(f"{request.node.name} {SEED}")


def stored(client, collection, prefixes, documents):
    """Replaces the documents of MongoDB and those under each prefix. Returns a view of each prefix."""
    collection.drop()
    collection.insert_many({"_id": number, **as_bson(each)} for number, each in enumerate(documents))
    views = [client.namespace(prefix).with_codec("json") for prefix in prefixes]
    for view in views:
        for number, each in enumerate(documents):
            view.set(str(number), to_builtins(each))  # decimals and times as strings, which the codec leaves to us
    return views


@pytest.fixture(scope="module")
def views(client, mongodb):
    random = Random(SEED)
    return stored(client, mongodb.read, ("indexed/", "plain/"), [generated.document(random) for _ in range(DOCUMENTS)])


def numbers_of(records):
    return [int(record.key) for record in records]


def comparable(value):
    """The same for equal values of both stores, in which true is not 1."""
    if isinstance(value, Decimal128):
        return value.to_decimal()
    if isinstance(value, list | tuple):
        return tuple(map(comparable, value))
    if isinstance(value, dict):
        return frozenset((name, comparable(member)) for name, member in value.items())
    return str(value) + " (a bool)" if isinstance(value, bool) else value


@pytest.mark.filterwarnings("ignore:count.. scans all records")  # some documents have [] or NaN
def test_filters(views, mongodb, random):
    """Each record comes once, whatever the size of the pages."""
    selective = by_index = 0
    for number in range(FILTERS):
        drawn = any_filter(random)
        expected = sorted(each["_id"] for each in mongodb.read.find(as_bson(drawn), {"_id": 1}))
        page_size = random.choice((7, 100, 100, 100))
        for view in views:
            assert sorted(numbers_of(view.query(drawn, allow_scan=True, page_size=page_size))) == expected, drawn
        selective += 0 < len(expected) < DOCUMENTS
        if number % 4 == 0:
            with suppress(InvalidRequest):  # no index serves
                assert views[0].query(drawn).count() == len(expected), drawn
                by_index += 4
    print(f"{FILTERS} filters: {selective} match some documents and not all; an index serves about {by_index}")
    assert min(selective, 2 * by_index) > FILTERS / 2


def test_orders(views, mongodb, random):
    """Documents with equal values may be in any order."""
    for _ in range(ORDERS):
        leading, order = random.choice(ORDERS_BY_INDEX)
        needed = {field: {"$in": random.sample(generated.PATHS[field], random.randint(1, 3))} for field in leading}
        if not leading:
            needed[order[0]] = {random.choice(("$lt", "$lte", "$gt", "$gte")): random.choice(generated.PATHS[order[0]])}
        drawn = {**needed, "$and": [any_filter(random, 1)]} if random.random() < 0.6 else needed
        sign = random.choice(("", "-"))
        expected = {
            each.pop("_id"): [comparable(field_of(each, field)) for field in order]
            for each in mongodb.read.find(as_bson(drawn)).sort([(field, int(f"{sign}1")) for field in order])
        }
        order_by = [sign + field for field in order]
        found = numbers_of(views[0].query(drawn, order_by=order_by, page_size=random.choice((5, 100))))
        assert sorted(found) == sorted(expected), (drawn, order_by)
        assert [expected[each] for each in found] == list(expected.values()), (drawn, order_by)


def test_sorts(views, mongodb, random):
    """Without an index, in any directions, with an offset. MongoDB has another order of types, so none are mixed."""
    fields = {"number": "", "text": "", "price": ":number", "time": ":datetime", "uuid": ":uuid", "inner.number": ""}
    for _ in range(ORDERS):
        drawn = any_filter(random, 1)
        signs = {field: random.choice("+-") for field in random.sample(sorted(fields), random.randint(1, 3))}
        offset, limit = random.choice((0, 1, 10)), random.choice((3, DOCUMENTS))
        in_order = mongodb.read.find(as_bson(drawn)).sort([(field, int(f"{sign}1")) for field, sign in signs.items()])
        values = {each["_id"]: [comparable(field_of(each, field)) for field in signs] for each in in_order}
        order_by = [sign + field + fields[field] for field, sign in signs.items()]
        options = {"order_by": order_by, "offset": offset, "limit": limit, "page_size": random.choice((20, 100))}
        found = numbers_of(random.choice(views).query(drawn, allow_scan=True, **options))
        assert len(set(found)) == len(found), (drawn, options)
        assert [values[each] for each in found] == list(values.values())[offset:][:limit], (drawn, options)


def test_unions_and_long_lists(views, mongodb, random):
    """Each branch has another index. Half of the queries have an order that all of these indexes give."""
    united = 0
    for _ in range(UNIONS):
        is_ordered = random.random() < 0.5
        fields = ("text", "number") if is_ordered else random.sample(("number", "text", "price", "time", "texts"), 3)
        values = {field: random.sample(generated.PATHS[field], 2) for field in fields}
        values[fields[0]] += [f"unused {number}" for number in range(random.choice((0, 0, 0, 300)))]
        bound = {random.choice(("$lt", "$gte")): values[fields[1]][0]}
        drawn = {"$or": [{field: bound if field == fields[1] else {"$in": values[field]}} for field in fields]}
        drawn |= {"$and": [any_filter(random, 1)]} if random.random() < 0.3 else {}
        expected = {each["_id"]: each.get("number") for each in mongodb.read.find(as_bson(drawn)).sort("number", -1)}
        order_by = "-number" if is_ordered else None
        query = partial(views[0].query, drawn, order_by=order_by, allow_scan=True, page_size=random.choice((5, 100)))
        found = numbers_of(query())
        assert (sorted(found), query().count()) == (sorted(expected), len(expected)), drawn
        assert not is_ordered or [expected[each] for each in found] == list(expected.values()), drawn
        united += len(query().explain().indexes) > 1
    assert united > UNIONS / 2


def field_of(document, path):
    for name in path.split("."):
        document = (document or {}).get(name)
    return document


def test_sums(views, mongodb, random):
    """MongoDB adds decimals here, because it would round a sum of floats and large integers."""
    for _ in range(SUMS):
        drawn = any_filter(random, 1)
        by = random.choice((None, "text", "number", "mixed", "texts", "price:number", "inner.text"))
        summed = random.choice(("number", "price:number", "inner.number"))
        ordered = random.choice(("number", "price:number", "text", "time:datetime", "mixed"))
        measures = {"n": {"$sum": 1}, "sum": {"$sum": summed}, "min": {"$min": ordered}, "max": {"$max": ordered}}
        measures["avg"] = {"$avg": summed}
        stage = {"_id": by and expression(by), "n": {"$sum": 1}}
        stage |= {name: {f"${name}": {"$toDecimal": expression(summed)}} for name in ("sum", "avg")}
        stage |= {name: {f"${name}": expression(ordered)} for name in ("min", "max")}
        groups = mongodb.read.aggregate([{"$match": as_bson(drawn)}, {"$group": stage}])
        expected = {comparable(each.pop("_id")): rounded(each) for each in groups}
        for view in views:
            report = view.aggregate(measures, filter=drawn, group_by=[by] if by else [], allow_scan=True)
            found = {comparable(each.key): rounded(each.values) for each in report.groups} if by else {}
            if not by and report.total.count:
                found[None] = rounded(report.total.values)
            assert found == expected, (drawn, by, measures)


def expression(field):
    return "$" + field.partition(":")[0]


def rounded(values):
    """An average has 34 digits in both, of which the last may be rounded in another way."""
    values = {name: comparable(value) for name, value in values.items()}
    return values | {"avg": values["avg"] and Context(prec=30).plus(values["avg"])}


def any_change(random):
    """The arguments of a patch, and the same for MongoDB."""
    path, values = random.choice((("numbers", generated.NUMBERS), ("texts", generated.TEXTS), ("a", None), ("b", None)))
    some = [random.choice(values) if values else generated.any_value(random, 1) for _ in range(random.randint(1, 3))]
    match random.choice(("append", "add_missing", "remove", "remove_where", "remove_objects", "extreme", "add")):
        case "append":
            return {"append": {path: some}}, {"$push": {path: {"$each": some}}}
        case "add_missing":
            return {"add_missing": {path: some}}, {"$addToSet": {path: {"$each": some}}}
        case "remove":
            return {"remove": {path: some}}, {"$pullAll": {path: some}}
        case "remove_where":
            drawn = without_pattern(lambda: {"$gt": 0} | generated.operators(random, values, 0))
            return {"remove_where": {path: drawn}}, {"$pull": {path: drawn}}
        case "remove_objects":
            drawn = without_pattern(lambda: any_filter(random, 1, generated.ITEM_FIELDS))
            return {"remove_where": {"items": drawn}}, {"$pull": {"items": drawn}}
        case "extreme":
            name = random.choice(("minimum", "maximum"))
            field = random.choice(("number", "text", "price", "time"))
            value = random.choice(generated.PATHS[field])
            bound = {field: value.astimezone(UTC) if isinstance(value, datetime) else value}  # no other can be stored
            return {name: bound}, {f"${name[:3]}": bound}
    amount = random.choice(generated.PRICES)
    return {"add": {"price": str(amount)}}, {"$inc": {"price": amount}}


def without_pattern(draw):
    """`remove_where` takes none."""
    return next(each for each in iter(draw, None) if not element_filter(filter_text(each).encode())[0].has_pattern)


def loaded(record):
    """A stored document with the types that it was generated with."""
    document = dict(record.value)
    document.pop("uuid", None)
    for name, convert in (("price", Decimal), ("time", datetime.fromisoformat)):
        if document.get(name) is not None:
            document[name] = convert(document[name])
    if document.get("prices"):
        document["prices"] = [Decimal(each) for each in document["prices"]]
    return comparable(document)


def test_list_changes(client, mongodb, random):
    """A change that MongoDB refuses is refused, and so is a minimum or maximum of null, which MongoDB would order."""
    changed = 0
    for _ in range(LIST_CHANGES):
        document = generated.document(random)
        ours, theirs = any_change(random)
        mongodb.lists.replace_one({"_id": 0}, as_bson(document), upsert=True)
        bounds = {**theirs.get("$min", {}), **theirs.get("$max", {})}
        is_refused = any(document.get(field, 0) is None for field in bounds)
        try:
            changed += is_refused or mongodb.lists.update_one({"_id": 0}, as_bson(theirs)).modified_count
        except WriteError:
            is_refused = True
        view = client.namespace(random.choice(("changed/", "lists/"))).with_codec("json")
        view.set("0", to_builtins(document))
        if is_refused:
            with pytest.raises(Conflict):
                view.patch("0", **ours)
        else:
            view.patch("0", **ours)
        expected = mongodb.lists.find_one({}, {"_id": 0, "uuid": 0})
        assert loaded(view.get("0")) == comparable(expected), json.dumps([document, ours], default=str)
    assert changed > LIST_CHANGES / 3


def test_changes_by_filter(client, mongodb, random):
    """Each match is patched once, also if that moves it in the index that has found it."""
    documents = [generated.document(random) | {"number": number % 3} for number in range(DOCUMENTS // 2)]
    views = stored(client, mongodb.changed, ("changed/", "patched/"), documents)
    for _ in range(CHANGES_BY_FILTER):
        drawn = any_filter(random, 1)
        count = mongodb.changed.update_many(as_bson(drawn), {"$inc": {"number": 1}}).matched_count
        expected = {each.pop("_id"): comparable(each) for each in mongodb.changed.find({}, {"uuid": 0})}
        for view in views:
            assert view.patch_matches(as_meant(filter_text(drawn)), add={"number": 1}, allow_scan=True) == count, drawn
            assert {int(each.key): loaded(each) for each in view.scan()} == expected, drawn


def test_first_changes(client, mongodb, random):
    """As findOneAndUpdate. The patch moves its record in the order, and no two ever have the same place there."""
    ranks = random.sample(range(DOCUMENTS), DOCUMENTS)
    documents = [generated.document(random) | {"number": rank} for rank in ranks]
    (view,) = stored(client, mongodb.first, ("changed/",), documents)
    changed = 0
    for _ in range(FIRST_CHANGES):
        drawn = {"number": {"$gte": 0}, "$and": [any_filter(random, 1)]}
        sign = random.choice(("", "-"))
        update = {"$inc": {"number": DOCUMENTS}}
        options = {"sort": [("number", int(f"{sign}1"))], "return_document": ReturnDocument.AFTER}
        expected = mongodb.first.find_one_and_update(as_bson(drawn), update, {"uuid": 0}, **options)
        found = view.query(as_meant(filter_text(drawn)), order_by=f"{sign}number").patch_first(
            add={"number": DOCUMENTS}
        )
        assert (found and (int(found.key), loaded(found))) == (expected and (expected.pop("_id"), comparable(expected)))
        changed += found is not None
    assert FIRST_CHANGES / 3 < changed < FIRST_CHANGES
