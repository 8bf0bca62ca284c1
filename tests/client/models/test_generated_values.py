"""A value that a validator generates once is stored."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count
from uuid import UUID, uuid4

import msgspec
import pytest
from model.cluster import client_of
from pydantic import BaseModel, model_validator
from support.virtual_time import virtual_time

from ringhold import Codec

TICKS = count()


def stamp(ticket):
    if ticket.status == "closed" and ticket.closed_at is None:
        ticket.closed_at = datetime(2027, 1, 1, tzinfo=UTC) + timedelta(seconds=next(TICKS))
        ticket.log = [*ticket.log, uuid4()]
    return ticket


class StampedModel(BaseModel):
    status: str = "open"
    closed_at: datetime | None = None
    log: list[UUID] = []
    _stamp = model_validator(mode="after")(stamp)


@dataclass
class StampedDataclass:
    status: str = "open"
    closed_at: datetime | None = None
    log: list[UUID] = field(default_factory=list)
    __post_init__ = stamp


class StampedStruct(msgspec.Struct):
    status: str = "open"
    closed_at: datetime | None = None
    log: list[UUID] = []
    __post_init__ = stamp


@pytest.mark.parametrize("model", [StampedModel, StampedDataclass, StampedStruct])
@virtual_time
async def test_every_write_stores_what_a_validator_fills_in_once(model):
    def close(ticket):
        ticket.status = "closed"
        return ticket

    async with client_of() as client:
        tickets = client.collection(model, prefix="t/")
        view = client.namespace("t/").with_codec(Codec.json(model))
        for write in (
            lambda: tickets.patch("1", {"status": "closed"}),
            lambda: tickets.update("1", close),
            lambda: view.update("1", close),
            lambda: tickets.set("1", close(model())),
            lambda: tickets.transaction(lambda txn: txn.patch("1", {"status": "closed"})),
        ):
            await client.set("t/1", '{"status": "open", "closed_at": null, "log": [], "newer": 1}')
            await write()
            closed = (await tickets.get("1")).value
            assert closed.closed_at is not None
            assert len(closed.log) == 1
            assert await tickets.update("1", close) == closed
