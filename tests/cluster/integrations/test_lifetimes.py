"""Each integration accepts every duration that its framework does.

The tests import the frameworks, so that only the process which runs them pays for that.
"""

import time
from datetime import timedelta
from decimal import Decimal
from math import inf

import pytest

from ringhold import AsyncClient

pytestmark = pytest.mark.long

YEAR_S = 365 * 86_400
NOW_S = int(time.time())
"""As a duration, it is some decades. The client itself takes this number for a mistake."""


def ttls(client):
    return [record.ttl_s for record in client.scan()]


def about(seconds):
    return None if seconds is None else pytest.approx(seconds, abs=60)


def test_the_cache_of_django(ringhold_cluster, ringhold_client):
    from ringhold.integrations.django.cache import RingholdCache

    cache = RingholdCache(ringhold_cluster.endpoints, {"OPTIONS": {"timeout": 62}})
    kept = [(600.5, 600), (Decimal(600), 600), (timedelta(minutes=10), 600), (NOW_S, NOW_S), (2**63, None), (inf, None)]
    for timeout, ttl_s in kept:
        assert cache.add("key", 1, timeout)
        cache.set("key", 1, timeout)
        assert cache.set_many({"key": 1}, timeout) == []
        assert cache.touch("key", timeout)
        assert ttls(ringhold_client) == [about(ttl_s)]
        cache.set("key", 1, 0)
        assert cache.add("key", 1, -0.5)
        assert ttls(ringhold_client) == []
    cache.set("key", 1, 1e-9)


def test_celery(ringhold_cluster, ringhold_client):
    """Twice the lifetime of a chord is that of its parts."""
    from celery import Celery
    from celery.app.task import Context

    kept = [(600.5, 600), ("600", 600), (NOW_S, NOW_S), (NOW_S // 2, NOW_S // 2), (timedelta.max, None), (0, None)]
    for expires, ttl_s in [*kept, (-1, 0), (1e-9, 0)]:
        with Celery(broker="memory://", backend=f"ringhold://{ringhold_cluster.endpoints[0]}") as app:
            app.conf.update(result_expires=expires, result_failure_expires=expires)
            app.backend.mark_as_done("done", 1)
            app.backend.mark_as_failure("failed", ValueError())
            assert ttl_s == 0 or ttls(ringhold_client) == [about(ttl_s)] * 2
            app.backend.set_chord_size("id", 2)
            request = Context(id="part", group="id", group_index=0, chord=dict(app.signature("body")))
            app.backend.mark_as_done("part", "x" * 2**20, request=request)
        ringhold_client.delete_range(whole_cluster=True)


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_limits(ringhold_cluster, strategy):
    from limits import RateLimitItemPerSecond
    from limits.strategies import STRATEGIES

    from ringhold.integrations.limits import RingholdStorage

    storage = RingholdStorage(f"ringhold://{ringhold_cluster.endpoints[0]}")
    limiter = STRATEGIES[strategy](storage)
    with storage.client:
        for seconds in (NOW_S + 86_400, NOW_S // 2 + 86_400, 200 * YEAR_S):
            limit = RateLimitItemPerSecond(2, seconds)
            assert [limiter.hit(limit) for _ in range(3)] == [True, True, False]
            assert limiter.get_window_stats(limit).remaining == 0
        assert limiter.hit(RateLimitItemPerSecond(2, -1))


async def test_py_key_value(ringhold_client):
    from ringhold.integrations.key_value import RingholdKeyValueStore

    async with AsyncClient() as client:
        store = RingholdKeyValueStore(client=client)
        for ttl, ttl_s in [(600.5, 600), (NOW_S, NOW_S), (200 * YEAR_S, None)]:
            await store.put("key", {}, ttl=ttl)
            await store.put_many(["key"], [{}], ttl=ttl)
            assert ttls(ringhold_client) == [about(ttl_s)]
        await store.put("key", {}, ttl=1e-9)
        assert await store.get("key") is None


def test_langgraph(ringhold_client):
    """Its TTLs are in minutes, and a read starts them again."""
    from ringhold.integrations.langgraph import RingholdStore

    store = RingholdStore(ringhold_client)
    for minutes, ttl_s in [(10.01, 600), (NOW_S / 60, NOW_S), (1e15, None), (inf, None)]:
        for expired in (0, -1):
            store.put(("a",), "key", {}, ttl=minutes)
            assert store.get(("a",), "key") is not None
            assert ttls(ringhold_client) == [about(ttl_s)]
            store.put(("a",), "key", {}, ttl=expired)
            assert store.get(("a",), "key") is None
    store.put(("a",), "key", {}, ttl=1e-12)
