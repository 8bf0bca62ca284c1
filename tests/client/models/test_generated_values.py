"""A value that a validator generates once is stored."""

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count
from uuid import UUID, uuid4

import msgspec
import pytest
from model.cluster import client_of
from pydantic import BaseModel, field_serializer, field_validator, model_validator
from support.virtual_time import virtual_time

from ringhold import Codec, ModelMismatch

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


@virtual_time
async def test_a_generated_value_does_not_replace_one_that_was_given():
    class Session(BaseModel):
        token: str | None
        _fill = field_validator("token")(lambda token: token or str(uuid4()))
        _hide = field_serializer("token")(lambda token: None if token == "mine" else token)

    async with client_of() as client:
        for sessions in client.collection(Session, prefix="s/"), client.with_codec(Codec.json(Session)):
            with pytest.raises(ModelMismatch, match="its serializer drops a part of it"):
                await sessions.set("1", Session(token="mine"))


@virtual_time
async def test_a_view_stores_a_time_that_two_loads_in_a_row_agree_on():
    @dataclass
    class Ticket:
        is_closed: bool = False
        closed_on: int | None = None

        def __post_init__(self):
            if self.is_closed and self.closed_on is None:
                self.closed_on = today

    async with client_of() as client:
        tickets, ticket, today = client.with_codec(Codec.json(Ticket)), Ticket(), 1
        ticket.is_closed = True
        await tickets.set("1", ticket)
        today = 2
        assert (await tickets.get("1")).value.closed_on == 1


@virtual_time
async def test_a_value_that_each_load_generates_is_not_taken_for_one_that_is_generated_once():
    @dataclass
    class Visit:
        at: int | None = None

        def __post_init__(self):
            self.at = next(TICKS)

    async with client_of() as client:
        view = client.with_codec(Codec.json(Visit))
        for visits in view, client.collection(Visit, prefix="v/"):
            with pytest.raises(ModelMismatch, match="a new value at each read"):
                await visits.set("1", Visit())
        lenient, visit = client.with_codec(Codec.json(Visit, on_loss="allow")), Visit()
        await lenient.set("1", visit)
        assert (await client.with_codec("json").get("1")).value == {"at": visit.at}
