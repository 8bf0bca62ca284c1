"""The errors that a newcomer meets first name their cause, and following their advice works."""

import json
import re
import tracemalloc
from dataclasses import make_dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TypedDict

import msgspec
import numpy as np
import pytest
from model.cluster import client_of
from pydantic import create_model
from support.virtual_time import virtual_time

from ringhold import AsyncClient, Client, CompareField, InvalidRequest, ModelMismatch, Set
from ringhold.api.client._core.value_codecs import CODECS
from ringhold.api.connecting.connection_failures import HttpPorts, in_plain_words
from ringhold.api.errors import Reason, error_for
from ringhold.core.language.documents.json_values import missing_values_in
from ringhold.core.text.wording import IS_COMMAND_LINE

NAN = float("nan")
JANUARY, JULY = datetime(2026, 1, 1), datetime(2026, 7, 1)  # noqa: DTZ001
REDEFINED = "is of another class with that name. If the class was defined again"


def make_pydantic(name, fields):
    return create_model(name, **dict(fields))


each_kind_of_model = pytest.mark.parametrize("define", [make_dataclass, msgspec.defstruct, make_pydantic])


@virtual_time
async def test_the_advice_for_a_naive_time_finds_stored_times_without_an_offset():
    """An offset in its place is refused too, because it says nothing about the stored times."""
    async with client_of() as client:
        days = client.namespace("day/").with_codec("json")
        await days.set_many({"naive": {"at": JULY.isoformat()}, "aware": {"at": JULY.replace(tzinfo=UTC)}})

        async def since(moment):
            return sorted([each.key async for each in days.query({"at": {"$gte": moment}}, allow_scan=True)])

        with pytest.raises(InvalidRequest, match=r"\$zone.*also applies to stored times") as raised:
            await since(JANUARY)
        advised = json.loads(re.search(r"\{.*\}", str(raised.value))[0])
        assert await since(advised) == [b"aware", b"naive"]
        with pytest.raises(InvalidRequest, match=r"'day/naive' has a time without an offset in 'at'.*\$zone"):
            await since(JANUARY.replace(tzinfo=UTC))

        with pytest.raises(InvalidRequest, match=r"\$zone.*also applies to stored times"):
            await days.patch("naive", minimum={"at": JANUARY})
        await days.patch("naive", minimum={"at": advised})
        assert (await days.get("naive")).value == {"at": advised["$date"]}


@virtual_time
async def test_the_advice_for_a_naive_time_in_a_condition_names_operands_that_it_takes():
    async with client_of() as client:
        await client.with_codec("json").set_many(
            {"naive": {"at": JULY.isoformat()}, "aware": {"at": JULY.replace(tzinfo=UTC)}}
        )

        async def is_after(key, moment):
            transaction = client.transact().when(CompareField(key, "at", ">", moment)).then(Set("k", "v"))
            return (await transaction.commit()).succeeded

        with pytest.raises(InvalidRequest, match=r"isoformat\(\).*tzinfo") as raised:
            await is_after("naive", JANUARY)
        assert raised.value.reason == Reason.CONDITION_INVALID
        assert await is_after("naive", JANUARY.isoformat())
        assert await is_after("aware", JANUARY.replace(tzinfo=UTC))
        assert await is_after("aware", JANUARY.date())


@each_kind_of_model
@virtual_time
async def test_a_redefined_model_is_named_as_the_cause(define):
    old, new, elsewhere, other = (define(name, [("mass", int)]) for name in ("Row", "Row", "Row", "Other"))
    elsewhere.__module__ = "elsewhere"
    async with client_of() as client:
        rows = client.collection(old, prefix="row/")
        await rows.set("1", old(mass=1))
        for write in (
            lambda: rows.set("1", new(mass=2)),
            lambda: rows.set_many({"1": new(mass=2)}),
            lambda: rows.update("1", lambda row: new(mass=2)),
            lambda: rows.migrate(lambda document: new(mass=2)),
        ):
            with pytest.raises(TypeError, match=REDEFINED):
                await write()
        with pytest.raises(TypeError, match=rf"of type {old.__module__}\.Row, not elsewhere\.Row"):
            await rows.set("1", elsewhere(mass=2))
        with pytest.raises(TypeError, match="of type Row, not Other"):
            await rows.set("1", other(mass=2))

        rows = client.collection(new, prefix="row/")
        await rows.update("1", lambda row: new(mass=row.mass + 1))
        assert (await rows.get("1")).value == new(mass=2)


@each_kind_of_model
@virtual_time
async def test_a_redefined_nested_model_is_named_as_the_cause(define):
    old, new = (define("Part", [("mass", int)]) for _ in range(2))
    model = define("Kit", [("main", old), ("spares", list[old])])
    async with client_of() as client:
        kits = client.collection(model, prefix="kit/")
        kit = model(main=old(mass=1), spares=[])
        await kits.set("1", kit)
        kit.main = new(mass=2)
        for write in (
            lambda: kits.set("1", kit),
            lambda: kits.patch("1", {"main": new(mass=2)}),
            lambda: kits.patch("1", {"spares": [new(mass=2)]}),
            lambda: kits.patch("1", append={"spares": [new(mass=2)]}),
        ):
            with pytest.raises(ModelMismatch, match=REDEFINED):
                await write()
        with pytest.raises(ModelMismatch) as raised:
            await kits.patch("1", append={"spares": [old(mass=2), 3]})
        assert REDEFINED not in str(raised.value)
        await kits.patch("1", append={"spares": [old(mass=2)]})
        assert (await kits.get("1")).value == model(main=old(mass=1), spares=[old(mass=2)])


@virtual_time
async def test_a_nan_in_a_view_is_reported_with_its_key_its_field_and_the_remedy():
    async with client_of() as client:
        rows = client.namespace("row/").with_codec("json")
        await rows.set("2", {})
        for number in NAN, np.float32("nan"), float("inf"):
            value = {"parts": [{"mass": 1.5}, {"mass": number}]}
            for write in (
                lambda value: rows.set("2", value),
                lambda value: rows.set_many({"1": {"mass": 1.5}, "2": value}),
                lambda value: rows.batch([Set("2", value)]),
                lambda value: rows.update("2", lambda stored: value),
            ):
                with pytest.raises(ValueError, match=r"'parts\.1\.mass'.*use None.*'row/2'") as raised:
                    await write(value)
                assert type(raised.value) is ValueError
        with pytest.raises(ValueError, match=r"'mass', NaN.*use None"):
            await rows.patch("2", {"mass": NAN})
        with pytest.raises(InvalidRequest, match=r"'mass' is NaN.*use None"):
            await rows.query({"mass": NAN}, allow_scan=True).count()

        await rows.set_many({"1": {"mass": "NaN"}, "2": {"mass": None}})
        assert [each.key async for each in rows.query({"mass": None}, allow_scan=True)] == [b"2"]


def test_the_search_for_a_nan_takes_little_memory_in_a_deep_value():
    """An application may pass on what it has parsed from a request."""
    value = NAN
    for _ in range(3_000):
        value = [value]
    tracemalloc.start()
    try:
        (missing,) = missing_values_in({"it": value})
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert missing.field == "it" + ".0" * 3_000
    assert peak_bytes < 5_000_000


def test_a_nan_is_not_blamed_for_another_error():
    with pytest.raises(TypeError, match="an object of type object"):
        CODECS["json"].encode([object(), NAN])
    circle = []
    circle.append(circle)
    with pytest.raises(ValueError, match="Circular"):
        CODECS["json"].encode(circle)


@each_kind_of_model
@virtual_time
async def test_a_nan_in_a_model_is_reported_with_its_field_and_the_remedy(define):
    model = define("Row", [("mass", float | None)])
    async with client_of() as client:
        rows = client.collection(model, prefix="row/")
        with pytest.raises(ModelMismatch, match=r"field 'mass'.*use None") as raised:
            await rows.set("1", model(mass=NAN))
        assert raised.value.field == "mass"
        await rows.set("1", model(mass=None))
        assert (await rows.get("1")).value == model(mass=None)


HTTP = "ipv4:127.0.0.1:9: Failed parsing HTTP/2 (Trying to connect an http1.x server (HTTP status 400))"
REFUSED = "ipv4:127.0.0.1:9: Failed to connect to remote host: Connection refused"
REFUSED_V6 = "ipv6:%5B::1%5D:9: Failed to connect to remote host: Connection refused"


@pytest.mark.parametrize(
    ("failures", "problem"),
    [
        ([REFUSED_V6, HTTP], "is an HTTP port"),
        ([HTTP, REFUSED_V6, REFUSED_V6], "is an HTTP port"),
        ([REFUSED_V6], "refuses connections"),
        ([HTTP, REFUSED], "refuses connections"),
        ([HTTP, REFUSED, REFUSED_V6], "refuses connections"),
    ],
)
def test_a_refusal_at_another_ip_address_does_not_hide_an_http_port(failures, problem):
    """A refusal at the same IP address means that the server has stopped."""
    ports = HttpPorts()
    ports.most_telling(error_for(Reason.NO_ENDPOINT, HTTP), "other:9")
    *_, last = (ports.most_telling(error_for(Reason.NO_ENDPOINT, each), "localhost:9") for each in failures)
    assert f"localhost:9 {problem}" in in_plain_words(last, "localhost:9").message


@pytest.mark.parametrize("path", ["./data", "../data", "/srv/data", "~/data", ".", "new/data", "app.db", "existing"])
def test_a_path_for_an_endpoint_points_to_a_local_client(path, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("existing").mkdir()
    with pytest.raises(InvalidRequest, match=re.escape(f"use Client.local({path!r})")):
        Client(path)
    with pytest.raises(TypeError, match=re.escape(f"use Client.local({str(Path(path))!r})")):
        AsyncClient(Path(path))


def test_other_invalid_endpoints_and_commands_do_not_point_to_a_local_client(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for endpoint in "host", "http://host/path", "host:1/path":
        with pytest.raises(InvalidRequest, match=r"such as 'host:\d+'$"):
            Client(endpoint)
    token = IS_COMMAND_LINE.set(True)
    try:
        with pytest.raises(InvalidRequest, match=r"\[v6\]:port$"):
            Client("./data")
    finally:
        IS_COMMAND_LINE.reset(token)


@virtual_time
async def test_a_collection_of_dictionaries_points_to_the_json_codec():
    async with client_of() as client:
        for model in dict, dict[str, int], TypedDict("Row", {"mass": int}):
            with pytest.raises(TypeError, match=re.escape('use client.namespace(prefix).with_codec("json")')):
                client.collection(model, prefix="row/")
        with pytest.raises(TypeError, match=r"not the class list$"):
            client.collection(list, prefix="row/")
        rows = client.namespace("row/").with_codec("json")
        await rows.set("1", {"mass": 1})
        assert (await rows.get("1")).value == {"mass": 1}
