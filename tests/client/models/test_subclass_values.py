"""Whatever `set` stores for a field has the same meaning in a filter, a patch and an index lookup."""

# ruff: noqa: DTZ001, DTZ011 (times without a zone are a subject)

import subprocess
import sys
from dataclasses import make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pandas as pd
import pydantic
import pytest
from freezegun import freeze_time
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import AnyOf, Between, Index, InvalidRequest, ModelMismatch


class Markup(str):
    """Like MarkupSafe's. A subclass may print something else than it holds."""

    __slots__ = ()

    def __str__(self):
        return "another text"


class Interval(timedelta):
    def __floordiv__(self, other):
        raise AttributeError("pendulum's Interval can't be divided by a timedelta")


class Moment(datetime):
    """Like pendulum's, whose differences have a class of their own."""

    def __sub__(self, other):
        return Interval(seconds=super().__sub__(other).total_seconds())


def subclass_of(base):
    return type(f"Own{base.__name__.title()}", (base,), {})


NOON = datetime(2026, 1, 31, 12, 0, 0, 5, tzinfo=UTC)
REPEATED = datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
VALUES = {
    "Timestamp": (pd.Timestamp(NOON), NOON),
    "naive Timestamp": (pd.Timestamp(NOON).tz_localize(None), NOON.replace(tzinfo=None)),
    "Timestamp in a repeated hour": (pd.Timestamp(REPEATED), REPEATED),
    "datetime": (Moment(2026, 1, 31, 12, 0, 0, 5, tzinfo=UTC), NOON),
    "date": (subclass_of(date)(2026, 1, 31), NOON.date()),
    "time": (subclass_of(time)(12), time(12)),
    "str": (Markup("a"), "a"),
    "int": (subclass_of(int)(5), 5),
    "float": (subclass_of(float)(0.5), 0.5),
    "Decimal": (subclass_of(Decimal)("0.50"), Decimal("0.50")),
    "NumPy's str": (np.str_("a"), "a"),
    "NumPy's int": (np.int16(5), 5),
    "NumPy's float": (np.float32(0.5), 0.5),
    "NumPy's bool": (np.True_, True),
    "NumPy's datetime": (np.datetime64("2026-01-31T12:00", "ns"), datetime(2026, 1, 31, 12)),
}
"""Each value with the one of its base class."""

MODELS = {
    "dataclass": lambda fields: make_dataclass("Row", fields),
    "checked dataclass": lambda fields: make_dataclass("Row", fields, namespace={"__post_init__": lambda _: None}),
    "struct": lambda fields: msgspec.defstruct("Row", fields),
    "pydantic": lambda fields: pydantic.create_model("Row", **dict(fields)),
    "pydantic dataclass": lambda fields: pydantic.dataclasses.dataclass(make_dataclass("Row", fields)),
}
"""The cluster applies the patches of some, and the client those of the others."""


async def keys(results):
    return [each.key async for each in results]


async def outcomes(rows, value, plain):
    """What each use of a value returns or stores. Some do not apply to its type, and raise."""
    full, empty = rows.model(one=plain, many=[plain]), rows.model(one=None, many=[])

    def matching(wanted):
        return rows.query(wanted, allow_scan=True)

    uses = {
        "$eq": (full, lambda: keys(matching({"one": value}))),
        "$in": (full, lambda: keys(matching({"many": {"$in": [value]}}))),
        "$gte": (full, lambda: keys(matching({"one": {"$gte": value}}))),
        "$lt": (full, lambda: keys(matching({"one": {"$lt": value}}))),
        "$regex": (full, lambda: keys(matching({"one": {"$regex": value if isinstance(value, str) else "a"}}))),
        "find": (full, lambda: keys(rows.find("one", value))),
        "AnyOf": (full, lambda: keys(rows.find("one", AnyOf(value)))),
        "Between": (full, lambda: keys(rows.find("one", Between(value, None)))),
        "patch": (empty, lambda: rows.patch("1", {"one": value, "many": [value]})),
        "upsert": (None, lambda: rows.patch("1", {"one": value, "many": [value]}, upsert=True)),
        "transaction": (empty, lambda: rows.transaction(lambda txn: txn.patch("1", {"one": value}))),
        "append": (empty, lambda: rows.patch("1", append={"many": [value]})),
        "add_missing": (full, lambda: rows.patch("1", add_missing={"many": [value]})),
        "remove": (full, lambda: rows.patch("1", remove={"many": [value]})),
        "remove_where": (full, lambda: rows.patch("1", remove_where={"many": {"$eq": value}})),
        "maximum": (empty, lambda: rows.patch("1", maximum={"one": value})),
        "add": (full, lambda: rows.patch("1", add={"one": value})),
    }
    found = {}
    for name, (before, use) in uses.items():
        await (rows.delete("1") if before is None else rows.set("1", before))
        try:
            result = await use()
        except (ModelMismatch, InvalidRequest, TypeError) as error:
            found[name] = type(error)
        else:
            found[name] = result if isinstance(result, list) else (await rows.client.get(rows.key("1"))).value
    return found


@pytest.mark.ci_variants("sample", "struct", "pydantic")
@pytest.mark.parametrize(
    ("kind", "names"),
    [
        ("dataclass", ["Timestamp", "str"]),
        *(pytest.param(kind, list(VALUES), marks=pytest.mark.long) for kind in MODELS),
    ],
    ids=["sample", *MODELS],
)
@virtual_time
async def test_a_value_has_the_effect_of_its_base_value(kind, names):
    async with client_of() as client:
        for name in names:
            value, plain = VALUES[name]
            model = MODELS[kind]([("one", type(plain) | None), ("many", list[type(plain)])])
            model.__indexes__ = (Index("one", "one", zone="UTC" if type(plain) is datetime else None),)
            rows = client.collection(model, prefix=f"{name}/", index_prefix=f"{names.index(name)}_")
            await rows.ensure_indexes()
            expected = await outcomes(rows, plain, plain)
            assert expected["$eq"] == expected["find"] == [b"1"], name
            assert await outcomes(rows, value, plain) == expected, name


@virtual_time
async def test_a_view_and_an_explicit_index_take_them_too():
    async with client_of() as client:
        view = client.with_codec("json")
        for name in "datetime", "Timestamp", "str":
            value, plain = VALUES[name]
            await view.set("1", {"one": value}, {"explicit": value})
            for given in value, plain:
                assert await keys(view.find("explicit", given)) == [b"1"]
                assert await keys(view.query({"one": given}, allow_scan=True)) == [b"1"]
        patched = await view.patch("1", add={"fees": Markup("0.50")}, return_record=True)
        assert patched.value["fees"] == "0.50"


@virtual_time
async def test_a_field_that_declares_the_subclass_receives_it():
    """Its serializer may need the methods of that class."""

    class Tag(str):
        __slots__ = ()

        @classmethod
        def __get_pydantic_core_schema__(cls, _source, handler):
            return pydantic.AfterValidator(cls).__get_pydantic_core_schema__(str, handler)

    async with client_of() as client:
        rows = client.collection(pydantic.create_model("Row", tag=Tag), prefix="row/")
        await rows.set("1", rows.model(tag="a"))
        assert type((await rows.patch("1", {"tag": Tag("b")}, return_record=True)).value.tag) is Tag
        assert await keys(rows.query({"tag": Tag("b")}, allow_scan=True)) == [b"1"]


@virtual_time
async def test_the_elements_of_a_list_are_refused_in_the_stored_form():
    tag = Annotated[
        str,
        pydantic.BeforeValidator(lambda text: text.removeprefix("#")),
        pydantic.PlainSerializer(lambda text: f"#{text}"),
    ]
    async with client_of() as client:
        rows = client.collection(MODELS["pydantic"]([("tags", list[tag])]), prefix="row/")
        await rows.set("1", rows.model(tags=["a"]))
        with pytest.raises(ModelMismatch, match="could mean the value or what is stored"):
            rows.query({"tags": [Markup("#a")]}, allow_scan=True)


@virtual_time
async def test_a_filter_takes_the_duration_that_pydantic_stores_in_an_untyped_field():
    async with client_of() as client:
        rows = client.collection(MODELS["pydantic"]([("one", Any)]), prefix="row/", on_loss="allow")
        await rows.set("1", rows.model(one=pd.Timedelta(days=1, seconds=3)))
        assert await keys(rows.query({"one": pd.Timedelta(days=1, seconds=3)}, allow_scan=True)) == [b"1"]


@pytest.mark.parametrize("kind", ["dataclass", "pydantic"])
@virtual_time
async def test_a_patch_drops_no_nanoseconds_and_takes_no_missing_time_for_a_value(kind):
    """`set` refuses them too."""
    async with client_of() as client:
        rows = client.collection(MODELS[kind]([("one", datetime)]), prefix="row/")
        await rows.set("1", rows.model(one=NOON))
        for wrong in pd.Timestamp(NOON) + pd.Timedelta(1, "ns"), pd.NaT:
            with pytest.raises(ModelMismatch):
                await rows.patch("1", {"one": wrong})


@virtual_time
async def use_times(model, clock):
    """Uses the names `date` and `datetime` only within `clock`, where freezegun has replaced them."""
    model.__indexes__ = (Index("due", "due", zone="Europe/Berlin"),)
    async with client_of() as client:
        with clock:
            jobs = client.collection(model, prefix="job/")
            await jobs.ensure_indexes()
            await jobs.set_many({str(hour): model(due=datetime(2026, 3, 29, hour, 30)) for hour in (2, 3)})
            assert await keys(jobs.query({"due": {"$gte": datetime(2026, 3, 29, 3)}})) == [b"3"]
            await jobs.patch("2", {"due": datetime.now(UTC)})
            assert await keys(jobs.query({"due": {"$lte": datetime.now(UTC)}})) == [b"2"]
            for day in date.today(), "2024-06-01":
                assert await keys(jobs.query({"due": day})) == [b"2"]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["dataclass", "pydantic"])
def test_times_keep_their_meaning_while_freezegun_is_active(kind):
    """It also replaces the classes in Ringhold's modules."""
    use_times(MODELS[kind]([("due", datetime)]), freeze_time("2024-06-01 12:00"))


IMPORTS_WHILE_FROZEN = """
import contextlib, dataclasses, datetime, sys
import freezegun, pandas

Job = dataclasses.make_dataclass("Job", [("due", datetime.datetime)])
with freezegun.freeze_time("2024-06-01 12:00"):
    from client.models.test_subclass_values import use_times
    use_times(Job, contextlib.nullcontext())
"""


@pytest.mark.exhaustive
def test_the_modules_of_collections_can_be_imported_while_freezegun_is_active():
    """The first collection of a process imports them."""
    subprocess.run([sys.executable, "-c", IMPORTS_WHILE_FROZEN], cwd=Path(__file__).parents[2], check=True)
