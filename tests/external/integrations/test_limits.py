"""The storages under the own tests of `limits`, and in Flask-Limiter and SlowAPI."""

import multiprocessing
from concurrent.futures import ThreadPoolExecutor

import pytest
from fastapi import FastAPI, Request
from flask import Flask
from flask_limiter import Limiter as FlaskLimiter
from httpx import ASGITransport, AsyncClient
from limits import RateLimitItemPerYear
from limits.storage import storage_from_string
from limits.strategies import STRATEGIES
from slowapi import Limiter as SlowApiLimiter
from support.host_sources import host_source
from support.host_tests import run_host_tests
from support.secured_node import secured_node

import ringhold.integrations.limits  # noqa: F401 (registers the URLs)
from ringhold import AccessDenied
from ringhold.testing import LocalCluster

# A sliding window changes its period at a multiple of its length. For 40 years, that is not before 2048.
LIMIT = RateLimitItemPerYear(20, 40)

# Every test that takes the URL of a storage runs. The others are about parsing, the base classes, or one database.
HOST_TESTS = {
    "tests/test_storage.py": 9,
    "tests/test_strategy.py": 18,
    "tests/aio/test_storage.py": 9,
    "tests/aio/test_strategy.py": 19,
    "tests/integration/test_concurrency.py": 6,
}


@pytest.mark.usefixtures("ringhold_cluster")
@pytest.mark.parametrize(("file", "count"), HOST_TESTS.items())
def test_own_tests_of_limits(file, count, tmp_path):
    """They need an idle machine: one allows 30 ms for six calls. Those that `limits` marks as flaky may run twice."""
    folder = host_source("limits", ("tests/",), tmp_path)
    assert run_host_tests(folder, [file, "-p", "rerunfailures", "-p", "limits_on_ringhold"]) >= count


@pytest.mark.parametrize("strategy", STRATEGIES)
def test_forked_flask_workers_share_a_limit(ringhold_cluster, strategy):
    """As under `gunicorn --preload`: the application has served a request before three processes inherit it."""
    app = Flask(__name__)
    app.add_url_rule("/", "home", lambda: "welcome")
    url = f"ringhold://{','.join(ringhold_cluster.endpoints)}"
    limiter = FlaskLimiter(
        lambda: "ann", app=app, default_limits=["20 per 40 years"], strategy=strategy, storage_uri=url
    )
    forking = multiprocessing.get_context("fork")
    statuses = forking.Queue()

    def serve():
        statuses.put([app.test_client().get("/").status_code for _ in range(10)])

    with limiter.storage.client:
        assert app.test_client().get("/").status_code == 200
        workers = [forking.Process(target=serve) for _ in range(3)]
        for worker in workers:
            worker.start()
        seen = sorted(status for _ in workers for status in statuses.get(timeout=60))
        for worker in workers:
            worker.join()
    assert seen == [200] * 19 + [429] * 11


@pytest.mark.usefixtures("ringhold_cluster")
@pytest.mark.filterwarnings("ignore::DeprecationWarning:slowapi")
async def test_two_slowapi_applications_share_a_limit():
    """Each has its own limiter, as two servers would."""

    async def status_of_a_new_application():
        app = FastAPI()
        limiter = SlowApiLimiter(lambda: "ann", strategy="moving-window", storage_uri="ringhold://")

        @app.get("/")
        @limiter.limit("1/hour")
        async def home(request: Request):
            return "welcome"

        with limiter.limiter.storage.client:
            async with AsyncClient(transport=ASGITransport(app), base_url="http://application") as browser:
                return (await browser.get("/")).status_code

    assert [await status_of_a_new_application() for _ in range(2)] == [200, 429]


def test_a_limiter_knows_when_the_cluster_is_down(ringhold_cluster):
    """Flask-Limiter then falls back to memory, if it is told to."""
    app = Flask(__name__)
    app.add_url_rule("/", "home", lambda: "welcome")
    options = {"storage_uri": "ringhold://", "storage_options": {"timeout": 0.5}, "in_memory_fallback_enabled": True}
    limiter = FlaskLimiter(lambda: "ann", app=app, default_limits=["1/hour"], **options)
    with (storage := limiter.storage).client:
        for name in ringhold_cluster.names:
            ringhold_cluster.kill(name)
        assert not storage.check()
        assert [app.test_client().get("/").status_code for _ in range(2)] == [200, 429]


def test_the_loss_of_a_node_neither_fails_nor_repeats_a_hit():
    """It is killed while threads hit eight keys with each strategy. Each key gets exactly its limit."""

    def hits(strategy, key):
        for step in range(25):
            if (strategy, key, step) == ("moving-window", "a", 5):
                cluster.kill("node-1")
            yield STRATEGIES[strategy](storage).hit(LIMIT, key)

    with LocalCluster(3) as cluster, ThreadPoolExecutor(24) as pool:
        storage = storage_from_string(f"ringhold://{','.join(cluster.endpoints)}", timeout=60)
        with storage.client:
            seen = list(pool.map(list, [hits(strategy, key) for strategy in STRATEGIES for key in "abcdefgh"]))
    assert seen == [[True] * 20 + [False] * 5] * 24


async def test_tls_and_the_rights_of_the_guide(tmp_path):
    """The URL names the CA and the token, for both storages. Without the token, a hit raises AccessDenied."""
    with secured_node(tmp_path, read="limits/", write="limits/") as urls:
        storage, stranger = map(storage_from_string, urls)
        awaited = storage_from_string(f"async+{urls.with_token}")
        with storage.client, stranger.client:
            assert (storage.check(), stranger.check()) == (True, False)
            for strategy in STRATEGIES.values():
                assert [strategy(storage).hit(LIMIT, "ann", cost=15) for _ in range(2)] == [True, False]
                with pytest.raises(AccessDenied):
                    strategy(stranger).hit(LIMIT, "ann")
        async with awaited.client:
            assert await awaited.reset() == 3
