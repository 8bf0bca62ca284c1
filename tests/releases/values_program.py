"""A model whose values are stored in forms of its own. Version 0.3.0 stores them, and this one queries them."""

from datetime import datetime
from decimal import Decimal
from typing import Annotated, ClassVar

from pydantic import BaseModel, BeforeValidator, PlainSerializer

from ringhold import Index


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


def fill(client):
    rides = client.collection(Ride, prefix="ride/")
    rides.ensure_indexes()
    client.create_index("rides_total", prefix="ride/", fields=["line", "total"])
    client.create_index("rides_fee", prefix="ride/", fields=["fee"])
    for key in "123":
        rides.set(key, Ride(line="a", total=key, fee=key, price=key, rider="zoe", at=f"2026-01-0{key}T12:00Z"))
