"""Times that the nodes could read differently from a model: with nanoseconds, and in an hour that clocks skip (P21)."""

import json
import operator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from functools import partial
from itertools import product
from typing import ClassVar

import msgspec
import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import AnyOf, Between, Index, ModelMismatch, Set
from ringhold.api.client._async.sender import sender_of

FINE = "2026-01-01T23:59:59.999999900Z"
CUT = datetime.fromisoformat(FINE)
TIMES = [datetime.fromisoformat(f"2026-03-29T{each}") for each in ("01:30", "02:30", "03:10", "03:30", "04:00")]


class Seen(msgspec.Struct, tag=True):
    at: datetime


class Said(msgspec.Struct, tag=True):
    at: str


@dataclass
class Tick:
    __indexes__: ClassVar = (Index("at", "at"),)

    at: datetime
    pairs: dict[str, tuple[str, datetime | None]]
    events: list[Seen | Said]
    times: list[datetime]


async def keys_of(results):
    return [int(each.key) async for each in results]


@virtual_time
async def test_nanoseconds_are_cut_off_in_every_call_and_stay_in_texts_and_records():
    events = [{"type": each, "at": FINE} for each in ("Seen", "Said")]
    stored = {"at": FINE, "pairs": {"a": [FINE, FINE]}, "events": events, "times": [FINE], "unknown": FINE}
    async with client_of() as client:
        ticks = client.collection(Tick, prefix="t/")
        await client.set("t/1", json.dumps(stored))
        await ticks.ensure_indexes()
        assert (await ticks.get("1")).value == Tick(CUT, {"a": (FINE, CUT)}, [Seen(CUT), Said(FINE)], [CUT])
        for operand in (CUT, FINE, CUT.date()):
            assert await ticks.count(filter={"at": operand}) == await ticks.query({"at": operand}).count() == 1
            assert await ticks.delete_matches("at", Between(end=operand)) == 0
        assert await keys_of(ticks.find("at", CUT)) == [1]
        assert (await ticks.aggregate({"last": {"$max": "at"}}, allow_scan=True))["last"] == CUT
        await ticks.patch("1", remove={"times": [FINE]})
        assert json.loads((await client.get("t/1")).value) == stored | {"times": []}
        assert await ticks.delete_matches("at", CUT) == 1


@asynccontextmanager
async def shifts_at(times, zone="Europe/Berlin"):
    @dataclass
    class Shift:
        __indexes__: ClassVar = (Index("end", "end", zone=zone),) if zone else ()

        end: datetime

    async with client_of() as client:
        shifts = client.collection(Shift, prefix="s/")
        await shifts.ensure_indexes()
        await shifts.batch([Set(str(key), Shift(each)) for key, each in enumerate(times)])
        yield shifts


def refusal():
    return pytest.raises(ModelMismatch, match="clocks skip")


@pytest.mark.long
@pytest.mark.ci_variants("Europe/Berlin-<lambda>0")
@pytest.mark.parametrize(
    ("zone", "spelled"),
    [
        ("Europe/Berlin", lambda it: it),
        ("CET-1CEST,M3.5.0,M10.5.0/3", str),
        ("Europe/Berlin", lambda it: {"$date": it.isoformat()}),
        (None, lambda it: {"$date": it.isoformat(), "$zone": "Europe/Berlin"}),
    ],
)
@virtual_time
async def test_a_skipped_time_is_not_the_one_an_hour_later(zone, spelled):
    async with shifts_at(TIMES, zone) as shifts:
        for name, operand in product(("eq", "ne", "lt", "gt"), TIMES):
            expected = [key for key, each in enumerate(TIMES) if getattr(operator, name)(each, operand)]
            wanted = {"end": {f"${name}": spelled(operand)}}
            assert await keys_of(shifts.scan(filter=wanted)) == expected, wanted
            assert await shifts.count(filter=wanted) == len(expected)
            assert sorted(await keys_of(shifts.query(wanted, allow_scan=not zone or name == "ne"))) == expected, wanted
        assert await shifts.delete_range(prefix="", filter={"end": spelled(TIMES[3])}) == 1
        assert await keys_of(shifts.scan()) == [0, 1, 2, 4]


@pytest.mark.long
@pytest.mark.parametrize("spelled", [lambda it: it, str])
@virtual_time
async def test_an_index_selects_no_skipped_time_for_another(spelled):
    async with shifts_at(TIMES) as shifts:
        assert [each.key for each in await shifts.check()] == [b"1"]
        for key, each in enumerate(map(spelled, TIMES)):
            assert await keys_of(shifts.find("end", each)) == [key]
            assert await shifts.count_matches("end", AnyOf(each)) == 1
            assert await shifts.count_matches("end", Between(each)) == len(TIMES) - key
            assert await shifts.count_matches("end", Between(end=each)) == key
        await shifts.ensure_indexes()
        assert await shifts.delete_matches("end", Between(spelled(TIMES[2]))) == 3
        assert await shifts.delete_matches("end", spelled(TIMES[3])) == 0
        assert await keys_of(shifts.scan()) == [0, 1]


@pytest.mark.long
@virtual_time
async def test_orders_and_extremes_raise_while_a_skipped_time_can_change_them():
    async with shifts_at(TIMES[1:3]) as shifts:
        calls = (
            lambda: shifts.find("end").exists(),
            lambda: shifts.find("end", descending=True, limit=1).exists(),
            lambda: shifts.query(order_by="-end").first(),
            lambda: shifts.aggregate({"it": {"$min": "end"}}, allow_scan=True),
            lambda: shifts.aggregate({"it": {"$max": "end"}}, allow_scan=True),
            lambda: shifts.aggregate({}, group_by="end", allow_scan=True),
        )
        calls += (lambda: shifts.find("end", limit=1).exists(), lambda: shifts.query(order_by="end").first())
        for call in calls:
            with refusal():
                await call()
        await shifts.set("0", shifts.model(TIMES[3]))
        for call in calls:
            await call()


@virtual_time
async def test_the_zone_of_an_order_can_be_that_of_an_undeclared_index():
    async with shifts_at(TIMES[1:3], None) as shifts:
        await shifts.client.create_index("end", prefix="s/", fields=["end:datetime:zone=Europe/Berlin"])
        since = {"$date": "2026-01-01", "$zone": "Europe/Berlin"}
        with refusal():
            await shifts.query({"end": {"$gte": since}}, order_by="end", limit=1).exists()


@virtual_time
async def test_the_zone_of_an_order_can_be_that_of_an_index_newer_than_the_listing():
    @dataclass
    class Visit:
        room: str
        at: datetime

    async with client_of() as client:
        visits = client.collection(Visit, prefix="v/")
        await visits.set_many((str(key), Visit("a", each)) for key, each in enumerate(TIMES[1:3]))
        first = partial(visits.query, {"room": "a"}, order_by="at", limit=1, allow_scan=True)
        assert await keys_of(first()) == [0]
        recent = sender_of(client).recent_indexes
        due_at_s = recent.due_at_s
        await client.create_index("at", prefix="v/", fields=["room", "at:datetime:zone=Europe/Berlin"])
        recent.due_at_s = due_at_s  # as if another client had created it
        with refusal():
            await keys_of(first())


@virtual_time
async def test_an_order_never_takes_the_zone_of_a_rival_of_the_declared_index():
    @dataclass
    class Visit:
        __indexes__: ClassVar = (Index("at", "at", zone="UTC"),)

        room: str
        at: datetime

    async with client_of() as client:
        visits = client.collection(Visit, prefix="v/")
        await visits.ensure_indexes()
        await visits.set_many((str(key), Visit("a", each)) for key, each in enumerate(TIMES[1:3]))
        await client.create_index("rival", prefix="v/", fields=["room", "at:datetime:zone=Europe/Berlin"])
        assert (await visits.query({"room": "a"}, order_by="at", allow_scan=True).first()).key == b"0"


@virtual_time
async def test_a_skipped_time_stays_on_its_day():
    """Greenland skips the last hour of a day."""
    day = date(2026, 3, 28)
    async with shifts_at([datetime.fromisoformat(f"{day}T23:30")], "<-02>2<-01>,M3.5.0/-1,M10.5.0/0") as shifts:
        assert await shifts.count(filter={"end": day}) == 1
        with refusal():
            await shifts.query({"end": day}).count()
        assert await shifts.delete_matches("end", Between(day + timedelta(1))) == 0
        with refusal():
            await shifts.aggregate({}, group_by="end:day", allow_scan=True)
