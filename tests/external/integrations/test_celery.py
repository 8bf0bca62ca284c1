"""The result backend under Celery's own tests, under a prefork worker, and with odd input.

Run by make integrations-test. The broker is a Redis server that the tests start.
"""

import os
import pickle
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import redis
from celery import Celery, chord, group, states
from celery.app.task import Context
from celery.exceptions import BackendStoreError, ChordError, ImproperlyConfigured
from support.host_sources import host_source
from support.nodes import wait_until
from support.ports import free_ports

from ringhold import Grant, Right, Role
from ringhold.integrations.celery import chords
from ringhold.testing import LocalCluster

SITE = Path(__file__).with_name("celery_site")
SHARDS = 8
WAIT = {"timeout": 120, "interval": 0.05}

HOST_FILES = ("test_canvas.py", "test_group_chains.py", "test_tasks.py")
"""The other files in t/integration test the worker, the broker, the scheduler, or one other backend."""
SUBSCRIPTIONS = "counts subscriptions in Redis"
LEFT_OUT = {
    "test_canvas.py::test_chord::test_error_propagates_from_chord": "Celery expects it to fail with Redis, too",
    "test_canvas.py::test_chord::test_chord_on_error": "reads the results of a chord from a sorted set of Redis",
    "test_canvas.py::test_chord::test_redis_subscribed_channels_leak": SUBSCRIPTIONS,
    "test_tasks.py::test_task_redis_result_backend::test_ignoring_result_no_subscriptions": SUBSCRIPTIONS,
    "test_tasks.py::test_task_redis_result_backend::test_asyncresult_forget_cancels_subscription": SUBSCRIPTIONS,
    "test_tasks.py::test_task_redis_result_backend::test_asyncresult_get_cancels_subscription": SUBSCRIPTIONS,
    "test_tasks.py::test_task_replacement::test_replaced_task_nesting_level_0": "races its worker, also with Redis",
}
RUN_ALONE = (
    *(
        "test_canvas.py::test_chord::test_mutable_errback_called_by_chord_from_group_fail_multiple_on_body_failure"
        f"[errback_{style}_style]"
        for style in ("old", "new")
    ),
    "test_tasks.py::test_trace_log_arguments::test_task_success",
    "test_tasks.py::test_trace_log_arguments::test_task_failed",
)
"""They give the worker a second for 42 tasks, or 10 ms for its log."""


def site_environment(**variables: str) -> dict[str, str]:
    path = os.pathsep.join([str(SITE), *filter(None, [os.environ.get("PYTHONPATH")])])
    return os.environ | {"PYTHONPATH": path} | variables


@contextmanager
def process(command, log, **options):
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output, **options) as started:
        try:
            yield started
        finally:
            started.terminate()


@contextmanager
def broker(folder):
    """Gives the port of a new Redis server."""
    (port,) = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    log = folder / f"redis-{port}.log"
    with process(command, log, cwd=folder):
        wait_until(lambda: "Ready to accept" in log.read_text(), "Redis is ready")
        yield port


def run_host_tests(source, endpoint, logs, *, selected, left_out):
    """Shares the selected tests among one process for each log. Returns their exit codes."""
    command = [sys.executable, "-m", "pytest", "-v", "-ra", "--tb=short", "--disable-plugin-autoload"]
    command += ["-p", "rerunfailures", "-p", "timeout", "-p", "celery.contrib.pytest", "-p", "host_plugin"]
    command += [f"t/integration/{each}" for each in selected]
    with ExitStack() as stack:
        shards = []
        for number, log in enumerate(logs):
            port = stack.enter_context(broker(log.parent))
            environment = site_environment(
                LEFT_OUT=" ".join(f"t/integration/{test}" for test in left_out),
                SHARD=f"{number}/{len(logs)}",
                TEST_BROKER=f"redis://127.0.0.1:{port}",
                TEST_BACKEND=f"redislike+ringhold://{endpoint}",
                REDIS_HOST="127.0.0.1",  # where tasks report to the tests
                REDIS_PORT=str(port),
                WORKER_LOGLEVEL="INFO",  # some tests read the log
            )
            shards.append(stack.enter_context(process(command, log, env=environment, cwd=source)))
        return [shard.wait() for shard in shards]


def test_the_tests_of_celery(ringhold_cluster, tmp_path):
    """Its integration tests of tasks, chains, groups and chords pass with its prefork worker."""
    source = host_source("celery", ("t/__init__", "t/canvas_helpers", "t/integration/", "pyproject.toml"), tmp_path)
    endpoint, logs = ringhold_cluster.endpoints[0], [tmp_path / f"shard-{number}.log" for number in range(SHARDS + 1)]
    codes = run_host_tests(source, endpoint, logs[:-1], selected=HOST_FILES, left_out=[*LEFT_OUT, *RUN_ALONE])
    codes += run_host_tests(source, endpoint, logs[-1:], selected=RUN_ALONE, left_out=[])
    print(output := "".join(log.read_text() for log in logs))
    assert codes == [0] * len(logs)
    assert sum(map(int, re.findall(r"(\d+) passed", output))) > 250


def test_a_prefork_worker(tmp_path):
    """Its children inherit a connected client. Chords end through the loss of a node, of a child, and of a result."""
    with LocalCluster(3) as cluster, broker(tmp_path) as port, cluster.client() as first:
        with cluster.client(token=first.admin.create_user("root", roles=["admin"])) as admin:
            grants = tuple(Grant(right, b"celery-") for right in (Right.READ, Right.WRITE, Right.WATCH))
            admin.admin.change_access(Role("worker", grants))
            token = admin.admin.create_user("worker", roles=["worker"])
        urls = {"broker": f"redis://127.0.0.1:{port}", "backend": f"ringhold://:{token}@{','.join(cluster.endpoints)}"}
        command = [sys.executable, "-m", "celery", "--app=site_tasks", "worker", "--pool=prefork", "--concurrency=2"]
        command += ["--max-tasks-per-child=20", "--without-mingle", "--without-gossip"]
        environment = site_environment(SITE_BROKER=urls["broker"], SITE_BACKEND=urls["backend"])
        log = tmp_path / "worker.log"
        with process(command, log, env=environment, cwd=tmp_path) as worker, Celery(**urls) as app:
            task = app.signature
            assert len({*group(task("pid") for _ in range(45)).delay().get(**WAIT)} - {worker.pid}) > 2
            squares = chord([task("square", (number,)) for number in range(60)], task("same"), app=app).delay()
            cluster.kill("node-1")
            assert squares.get(**WAIT) == [number**2 for number in range(60)]
            with pytest.raises(BackendStoreError, match="result_bytes_max is 2097152"):
                task("text", (2**21,)).delay().get(**WAIT)
            for failing, problem in [(task("text", (2**21,)), "BackendStoreError"), (task("crash"), "WorkerLost")]:
                error = chord([task("pid"), failing], task("same"), app=app).delay().get(propagate=False, **WAIT)
                assert isinstance(error, ChordError)
                assert problem in str(error)
            large = chord([task("text", (1_100_000,)) for _ in range(5)], task("pid", immutable=True), app=app)
            assert large.delay().get(**WAIT) > 0
            assert token not in app.bugreport()
    assert worker.returncode == 0
    assert "ringhold://:**@127.0.0.1" in log.read_text()
    assert token not in log.read_text()


@pytest.fixture
def app(ringhold_cluster, tmp_path):
    """An application without a worker, so that the tests report its results."""
    with broker(tmp_path) as port:
        urls = {"broker": f"redis://127.0.0.1:{port}", "backend": f"ringhold://{ringhold_cluster.endpoints[0]}"}
        with Celery(**urls) as app:
            yield app


def sent_tasks(app):
    with redis.Redis.from_url(app.conf.broker_url) as queues:
        return queues.llen("celery")


def header_of(app, size, group_id="id{with}odd/signs"):
    body = app.signature("body", options={"task_id": "body"})
    app.backend.apply_chord((group_id, []), body)
    app.backend.set_chord_size(group_id, size)
    return [Context(id=f"task-{n}", group=group_id, group_index=n, chord=dict(body)) for n in range(size)]


def test_duplicates_neither_hasten_nor_repeat_the_body(app, ringhold_client):
    """A broker may deliver each task several times, also at once and after the end. The chord can then run again."""
    for run in (1, 2):
        first, last = header_of(app, 2)
        for _ in range(3):
            app.backend.mark_as_done(first.id, 1, first)
        assert sent_tasks(app) == run - 1
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda each: app.backend.mark_as_done(each.id, 2, each), [last] * 4))
        app.backend.mark_as_done(first.id, 1, first)
        assert sent_tasks(app) == run
    assert [key.rpartition(b"/")[2] for key in ringhold_client.scan(prefix="celery-taskset", keys_only=True)] == [
        b"done"
    ]


def test_a_worker_dies_before_it_sends_the_body(app, ringhold_client):
    """The worker that gets the task again sends it, when the lock has expired."""
    (only,) = header_of(app, 1, "id")
    records = chords.ChordRecords(client=ringhold_client, prefix=b"celery-taskset-meta-", group_id="id", ttl=None)
    assert records.store_part(only.id, 0, app.backend.encode([only.id, states.SUCCESS, 1]).encode()).is_complete
    ringhold_client.set("celery-taskset-meta-{id}/lock", "of the dead worker", ttl=1)
    app.backend.mark_as_done(only.id, 1, only)
    assert sent_tasks(app) == 1


def test_a_result_of_the_header_has_expired(app, ringhold_client):
    """The chord fails, and does not run its body with fewer results."""
    first, last = header_of(app, 2, "id")
    app.backend.mark_as_done(first.id, 1, first)
    assert ringhold_client.delete_range(prefix="celery-taskset-meta-{id}/part/") == 1
    app.backend.mark_as_done(last.id, 1, last)
    assert sent_tasks(app) == 0
    with pytest.raises(ChordError, match="result_chord_expires"):
        app.AsyncResult("body").get(**WAIT)


@pytest.mark.parametrize(("expires", "ttl_s"), [(None, None), (0, None), (10**12, None), (7_200, 7_200)])
def test_results_expire(app, ringhold_client, expires, ttl_s):
    """As `result_expires` and `result_failure_expires` say."""
    app.conf.update(result_expires=expires, result_failure_expires=3_600)
    app.backend.mark_as_done("good", 1)
    app.backend.mark_as_failure("bad", ValueError())
    ttls = [record.ttl_s for record in ringhold_client.get_many(["celery-task-meta-good", "celery-task-meta-bad"])]
    assert ttls == pytest.approx([ttl_s, 3_600], abs=600)


def test_the_serializers_of_celery(app):
    """Pickle and compression work if the application asks for them, and a pickled backend keeps its cluster."""
    app.conf.update(result_serializer="pickle", result_accept_content=["pickle"], result_compression="gzip")
    app.backend.mark_as_done("id", {bytes(3_000_000)})
    copy = pickle.loads(pickle.dumps(app.backend))
    assert (copy.url, copy.get_result("id")) == (app.backend.url, {bytes(3_000_000)})


def test_a_wrong_url():
    """It is reported as a wrong setting."""
    with (
        Celery(broker="memory://", backend="ringhold://a:1/0") as app,
        pytest.raises(ImproperlyConfigured, match="path"),
    ):
        app.backend.get_state("id")
