"""Every feature that takes a zone takes its name. On a real node."""

from dataclasses import dataclass, replace
from datetime import UTC, date, datetime

import pytest

from ringhold import ChangeRefused, Client, Index, InvalidRequest
from ringhold.core.language.indexes.time_zones import TimeZone
from ringhold.node.cli.doctor.cluster import check_index_rules

pytestmark = pytest.mark.long

ZONE = "Europe/Moscow"
"""It was four hours ahead in 2012. Today's rule says three."""

DAY = {"$date": "2012-02-01", "$zone": ZONE}


@dataclass
class Sale:
    __indexes__ = (Index("zoned.model", "at", zone=ZONE),)

    at: datetime


@pytest.fixture(scope="module")
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        for key, at in {"a": "2012-01-31T19:30:00Z", "b": "2012-01-31T20:30:00Z", "c": "2012-02-01T12:00:00"}.items():
            connected.set(f"zoned/{key}", f'{{"at": "{at}"}}')
        yield connected


def test_filters_orders_and_indexes(client):
    """A program declares its index at each start."""
    field = f"at:datetime:zone={ZONE}"
    assert [each.key for each in client.scan(prefix="zoned/", filter={"at": DAY})] == [b"zoned/b", b"zoned/c"]
    with pytest.raises(InvalidRequest, match=rf"zone={ZONE}~\w{{8}}\b"):
        list(client.query({"at": DAY}, prefix="other/", order_by=field))
    for _ in range(2):
        client.create_index("zoned", prefix="zoned/", fields=[field], filter={"at": DAY})
    assert [each.key for each in client.find("zoned", datetime(2012, 2, 1, 8, tzinfo=UTC))] == [b"zoned/c"]
    found = client.query({"at": DAY}, prefix="zoned/", order_by=f"-{field}")
    assert [each.key for each in found] == [b"zoned/c", b"zoned/b"]


def test_groups(client):
    """The days are those of the zone at that time."""
    groups = client.aggregate({}, prefix="zoned/", allow_scan=True, group_by=f"at:day:zone={ZONE}").groups
    assert [(each.key, each.count) for each in groups] == [(date(2012, 1, 31), 1), (date(2012, 2, 1), 2)]


def test_a_model(client):
    """Its index is recognised again."""
    sales = client.collection(Sale, prefix="zoned/")
    for _ in range(2):
        sales.ensure_indexes()
    assert [each.key for each in sales.find("zoned.model", datetime.fromisoformat("2012-02-01T00:30"))] == [b"b"]


def test_an_edit(client):
    """Midnight in Moscow was before 20:30 in UTC."""
    client.set("edited", '{"at":"2012-01-31T20:30:00Z"}')
    client.patch("edited", minimum={"at": {"$date": "2012-02-01T00:00", "$zone": ZONE}})
    assert client.get("edited").value == b'{"at":"2012-02-01T00:00"}'


def test_an_index_with_other_transitions_is_refused_until_it_is_rebuilt(client):
    """An update of the database has changed its zone."""
    history = TimeZone.parse(ZONE).history
    earlier = replace(history, moments_s=(*history.moments_s[:-1], history.moments_s[-1] + 60))
    name, field = "updated.zoned.model", f"at:datetime:zone={ZONE}"
    client.create_index(name, prefix="updated/", fields=[f"{field}~{earlier.encode()}"])
    sales = client.collection(Sale, prefix="updated/", index_prefix="updated.")
    for declare in (sales.ensure_indexes, lambda: client.create_index(name, prefix="updated/", fields=[field])):
        with pytest.raises(ChangeRefused, match="other transitions of its zone"):
            declare()
    assert not client.query({"at": DAY}, prefix="updated/", order_by=field)
    with pytest.raises(ChangeRefused, match="other transitions"):
        sales.delete_matches("zoned.model", datetime(2012, 2, 1, tzinfo=UTC))
    (finding,) = [each for each in check_index_rules(client) if name in each.message]
    assert "--field" in finding.advice
    assert len(sales.rebuild_indexes()) == 1
    sales.ensure_indexes()
    client.drop_index(name, wait=True)
