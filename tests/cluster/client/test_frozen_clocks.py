"""An application's tests set the clock with freezegun or time-machine, and use real nodes."""

import asyncio
import time
from datetime import UTC, datetime
from functools import partial

import pytest
import time_machine
from freezegun import freeze_time
from support.nodes import wait_until
from support.silent_ports import frozen_address

from ringhold import AsyncClient, Client, ClientConfig, TimedOut
from ringhold.core.host.real_time import real_time_s
from ringhold.core.wire.access_requests import token_operation
from ringhold.testing import LocalCluster

pytestmark = pytest.mark.long

PAST, FUTURE = datetime(2001, 1, 1, tzinfo=UTC), datetime(2101, 1, 1, tzinfo=UTC)
CLOCKS = {
    "freezegun_past": partial(freeze_time, PAST, ignore=["_pytest.timing"]),
    "freezegun_future": partial(freeze_time, FUTURE, ignore=["_pytest.timing"]),
    "time_machine_past": partial(time_machine.travel, PAST, tick=False),
    "time_machine_future": partial(time_machine.travel, FUTURE, tick=False),
}


@pytest.fixture(params=CLOCKS)
def clock(request):
    with CLOCKS[request.param]():
        assert abs(time.time() - real_time_s()) > 1e8
        yield


def test_the_client_of_the_fixture(clock, ringhold_client):
    ringhold_client.create_index("city", fields=["city"])
    with ringhold_client.watch("user") as watch, ringhold_client.lock("lock", ttl=60):
        ringhold_client.set("user", '{"city": "Paris"}', ttl=600)
        assert next(watch).record.key == b"user"
    assert [match.key for match in ringhold_client.find("city", "Paris")] == [b"user"]
    direct = ringhold_client._sender.connections._direct._by_address.values()
    wait_until(lambda: ringhold_client.get("user") and any(each.idle for each in direct), "a direct connection is open")
    assert 0 < ringhold_client.get("user").ttl_s <= 600


@pytest.mark.parametrize("direct", [False, True])
async def test_an_async_client_also_pauses(clock, ringhold_cluster, direct):
    """It does so while an index is built, after a conflict, while it waits for a change, and when it closes."""

    async def count(transaction):
        transaction.set("count", str(int((await transaction.get("count")).value) + 1))

    async with AsyncClient(config=ClientConfig(direct=direct), timeout=60) as client:
        await asyncio.gather(client.set("count", "0"), client.set("user", '{"city": "Paris"}'))
        await client.create_index("city", fields=["city"])
        assert all(await asyncio.gather(*(client.find("city", "Paris").exists() for _ in range(5))))
        await asyncio.gather(*(client.transaction(count) for _ in range(3)))
        async with await client.watch("count") as watch, client.lock("lock", ttl=60):
            assert await watch.poll(0.01) is None
            await client.increment("count")
            assert (await anext(watch)).record.value == b"4"


async def test_timeouts_follow_the_real_clock(clock):
    with frozen_address() as address:
        with Client(address, timeout=0.05) as blocking, pytest.raises(TimedOut):
            blocking.get("k")
        async with AsyncClient(address, timeout=0.05) as client:
            with pytest.raises(TimedOut):
                await client.set("k", "v")


@pytest.mark.parametrize("moment", [PAST, FUTURE])
@pytest.mark.parametrize("options", [{"ignore": ["grpc"]}, {"ignore": ["ringhold"]}, {"auto_tick_seconds": 600}])
def test_grpc_may_see_another_time_than_the_client(ringhold_cluster, moment, options):
    with freeze_time(moment, **options), Client(timeout=60) as client:
        assert client.set("k", "v")


def test_a_token_expires_by_the_real_clock(clock):
    """The nodes compare its expiry with theirs."""
    assert 0 < token_operation("secret", "ann", 600, "").expires_at_ms / 1000 - real_time_s() <= 600


@pytest.mark.ci_variants("freezegun_past")
def test_a_cluster_starts_and_restarts(clock, tmp_path):
    with LocalCluster(parent_dir=tmp_path) as cluster, cluster.client() as client:
        client.set("k", "v")
        cluster.restart("node-1")
        cluster.reset()
        assert client.count() == 0


@pytest.mark.ci_variants("freezegun_past", "time_machine_future")
def test_a_local_directory(clock, tmp_path):
    with Client.local(tmp_path / "data") as client:
        client.set("k", "v", ttl=600)
        assert client.get("k").value == b"v"


def test_the_backends_of_django_and_celery(clock, ringhold_cluster):
    from celery import Celery

    from ringhold.integrations.django.cache import RingholdCache

    cache = RingholdCache("ringhold://", {})
    cache.set("k", "v", timeout=600)
    assert cache.get("k") == "v"
    with Celery(broker="memory://", backend="ringhold://", set_as_current=False) as app:
        app.backend.mark_as_done("task", 42)
        assert app.AsyncResult("task").get(timeout=60) == 42
