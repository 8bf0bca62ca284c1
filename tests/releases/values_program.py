"""A program for version 0.3.0, whose operands a later client could read in two ways. Its argument is an endpoint."""

import sys
from datetime import datetime
from decimal import Decimal
from typing import Annotated, ClassVar

from pydantic import BaseModel, BeforeValidator, PlainSerializer

from ringhold import Client, Index

ZONE = "CET-1CEST,M3.5.0,M10.5.0/3"


class Ride(BaseModel):
    __indexes__: ClassVar = (Index("rides_at", "at", zone="UTC"),)

    line: str
    total: Decimal
    fee: Annotated[Decimal, PlainSerializer(lambda it: f"{it:.2f}")]
    price: Annotated[
        Decimal,
        BeforeValidator(lambda it: Decimal(it) / 100 if isinstance(it, int) else it),
        PlainSerializer(lambda it: int(it * 100)),
    ]
    rider: Annotated[
        str, BeforeValidator(lambda it: it.removeprefix("user:")), PlainSerializer(lambda it: f"user:{it}")
    ]
    at: datetime


def keys_of(results):
    return b"".join(each.key for each in results)


def use_collection(client):
    rides = client.collection(Ride, prefix="ride/")
    rides.ensure_indexes()
    client.create_index("rides_total", prefix="ride/", fields=["line", "total"])
    client.create_index("rides_fee", prefix="ride/", fields=["fee"])
    for key in "123":
        rides.set(key, Ride(line="a", total=key, fee=key, price=key, rider="zoe", at=f"2026-01-0{key}T12:00Z"))
    assert keys_of(rides.query({"line": "a"}, order_by="-total")) == b"321"
    days = [{"$date": f"2026-01-0{day}", "$zone": ZONE} for day in "23"]
    assert keys_of(rides.query({"at": days[0]})) == b"2"
    assert keys_of(rides.query({"fee": {"$gte": "2.00"}}, order_by="-fee")) == b"32"
    for wanted in ({"fee": {"$gte": "2.00"}}, {"at": {"$in": days}}):
        first = rides.query(wanted, limit=1)
        assert keys_of(first) + keys_of(rides.query(wanted, page_token=first.next_page_token)) == b"23"
        assert first.count() == rides.aggregate({}, filter=wanted).total.count == 2
        assert rides.patch_matches(wanted, {"line": "b"}) == 2
    assert rides.patch_matches({"rider": {"$gt": "m"}}, {"line": "c"}, allow_scan=True) == 3
    assert rides.delete_range(prefix="", filter={"price": {"$gt": 250}}) == 1
    assert rides.delete_range(prefix="", filter={"rider": {"$prefix": "user:"}, "price": {"$gt": 0.5}}) == 2


def use_patches(client):
    records = client.with_codec("json")
    day = {"$date": "2026-01-31"}
    records.set("literal", {"a\\": {"b": 1}, "days": [day, "2026-01-31"]})
    records.patch("literal", add={r"a\.b": 1}, remove={"days": [day]})
    assert records.get("literal").value == {"a\\": {"b": 2}, "days": ["2026-01-31"]}


if __name__ == "__main__":
    with Client([sys.argv[1]], timeout=60) as connected:
        use_collection(connected)
        use_patches(connected)
