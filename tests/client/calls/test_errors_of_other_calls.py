"""A valid write does not fail because of the operations that are sent together with it."""

import asyncio
from zoneinfo import available_timezones

import pytest
from model.cluster import client_of
from support.virtual_time import pass_time, virtual_time

from ringhold import InvalidRequest, Set
from ringhold.api.client._core.routing import Routing
from ringhold.core.language.documents.edits import NAMED_ZONES_MAX


@pytest.fixture
def _unknown_log_times(monkeypatch):
    """As after a leader has failed, a batch reads the first key of each partition to learn its log time."""
    monkeypatch.setattr(Routing, "log_time_ms", lambda *_: None)


async def outlast_deduplication():
    """From now on, a partition refuses an anchor that is not its log time."""
    await pass_time(600)


@pytest.mark.usefixtures("_unknown_log_times")
@virtual_time
async def test_an_invalid_key_fails_only_its_own_write():
    async with client_of(key_bytes_max=16) as client:
        await outlast_deduplication()
        invalid, valid = await client.batch(
            [Set("{tag}" + "x" * 16, "1"), Set("{tag}valid", "2")], raise_on_error=False
        )
        assert isinstance(invalid, InvalidRequest)
        assert valid == (await client.get("{tag}valid")).version


@pytest.mark.usefixtures("_unknown_log_times")
@virtual_time
async def test_a_batch_replaces_records_that_would_not_fit_in_one_response():
    async with client_of(batch_bytes_max=4_096, value_bytes_max=3_000) as client:
        keys = [f"key {number}" for number in range(8)]
        for key in keys:
            await client.set(key, bytes(3_000))
        await outlast_deduplication()
        versions = await client.batch([Set(key, "small") for key in keys])
        assert versions == [(await client.get(key)).version for key in keys]


@virtual_time
async def test_concurrent_patches_name_more_time_zones_than_one_request_may():
    zones = sorted(each for each in available_timezones() if each.startswith("Europe/"))[: 3 * NAMED_ZONES_MAX]
    async with client_of() as client:
        for zone in zones:
            await client.set(zone, '{"visits": ["2026-01-01T00:00:00Z"]}')
        since = [{"$gt": {"$date": "2025-01-01", "$zone": zone}} for zone in zones]
        await asyncio.gather(*(client.patch(z, remove_where={"visits": s}) for z, s in zip(zones, since, strict=True)))
        assert {(await client.get(zone)).value.replace(b" ", b"") for zone in zones} == {b'{"visits":[]}'}
