"""Large results and chords of the backend for Celery.

tests/external/integrations has Celery's own tests, and real workers.
"""

import json
import subprocess
import sys
from uuid import uuid4

import pytest
from support.nodes import wait_until

from ringhold import Client, InDoubt
from ringhold.testing import LocalCluster

pytestmark = pytest.mark.long

MIB = 1024 * 1024
CHORD = "celery-taskset-meta-{id}/"


@pytest.fixture
def app(ringhold_cluster):
    """An application without a worker, so that the tests report its results."""
    from celery import Celery

    with Celery(broker="memory://", backend=f"ringhold://{ringhold_cluster.endpoints[0]}") as app:
        app.conf.update(task_default_queue=str(uuid4()), result_extended=True)
        yield app


def request_of(**fields):
    from celery.app.task import Context

    return Context(**fields)


def tasks_of(app, size):
    body = app.signature("body", options={"task_id": "body"})
    return [request_of(id=f"task-{n}", group="id", group_index=n, chord=dict(body)) for n in range(size)]


def header_of(app, size, results=()):
    app.backend.apply_chord(("id", list(results)), None)
    app.backend.set_chord_size("id", size)
    return tasks_of(app, size)


def bodies(app):
    """Takes the bodies from the broker, and returns the argument of each."""
    with app.connection() as broker, broker.SimpleQueue(app.conf.task_default_queue, no_ack=True) as queue:
        return [queue.get_nowait().payload[0][0] for _ in range(queue.qsize())]


def keys(client, prefix=""):
    return [key.decode().removeprefix(prefix) for key in client.scan(prefix=prefix, keys_only=True)]


@pytest.mark.parametrize("size", [MIB // 2, 2 * MIB])
def test_large_records_are_whole_and_leave_nothing(app, ringhold_client, size):
    """Arguments, children, exceptions and tracebacks come back. Their chunks end with their record."""
    text = "x" * size
    request = request_of(args=[text], _children=[app.AsyncResult(f"child-{n}") for n in range(100)])
    app.backend.mark_as_failure("task", ValueError(text), text, request)
    meta = dict(app.backend.get_many(["task"]))["task"]
    assert (meta["result"].args, meta["traceback"], meta["args"], len(meta["children"])) == ((text,), text, [text], 100)
    app.backend.mark_as_done("task", text, request)
    assert app.backend.get_task_meta("task", cache=False)["result"] == text
    app.backend.expire(b"celery-task-meta-task", 10**6)
    record, *chunks = ringhold_client.scan()
    assert 10**5 < record.ttl_s < min(chunk.ttl_s for chunk in chunks)
    ringhold_client.delete(chunks[0].key)
    with pytest.raises(Exception, match="have been deleted"):
        app.backend.get_task_meta("task", cache=False)
    app.backend.forget("task")
    assert keys(ringhold_client) == []


def test_a_reader_meets_a_writer(ringhold_client):
    """If the chunks of the record that it has read are gone, it gets the new content."""
    from ringhold.integrations.celery.chunks import MARK, LargeRecord

    record = LargeRecord(ringhold_client, b"key")
    record.write(bytes(MIB + 1), None)
    outdated = ringhold_client.get("key")
    like_a_reference = MARK + b"0123456789abcdef:1"
    record.write(like_a_reference, None)
    assert record.content_of(outdated) == like_a_reference


@pytest.mark.exhaustive
def test_a_cluster_with_a_low_limit(app):
    """The chunks get smaller."""
    with LocalCluster(settings={"limits.value_bytes_max": 5_000}) as cluster, cluster.client() as app.backend.client:
        (only,) = header_of(app, 1)
        app.backend.mark_as_done(only.id, "x" * 20_000, only)
        assert bodies(app) == [[app.backend.get_result(only.id)]] == [["x" * 20_000]]


def test_a_failure_above_the_limit_is_shortened(app):
    """A success above it raises, which makes Celery report a failure. Neither task nor chord stays PENDING."""
    app.conf.result_backend_transport_options = {"result_bytes_max": 65_536}
    text = "🙂" * 70_000
    (only,) = header_of(app, 1)
    only.args = [text]
    with pytest.raises(Exception, match="result_bytes_max is 65536"):
        app.backend.mark_as_done(only.id, 1, only)
    app.backend.mark_as_failure(only.id, ValueError(text), text + "the end", only)
    assert app.AsyncResult(only.id).traceback.endswith("the end")
    for result in map(app.AsyncResult, [only.id, "body"]):
        assert result.state == "FAILURE"
        assert "🙂" in str(result.result).partition("ValueError")[2]


@pytest.mark.parametrize("limit", [0, "1", None, 2**40])
def test_a_wrong_limit(app, limit):
    """It is reported as a wrong setting."""
    app.conf.result_backend_transport_options = {"result_bytes_max": limit}
    with pytest.raises(Exception, match="result_bytes_max is from"):
        app.backend.get_state("task")


def test_a_chord_lives_as_long_as_it_advances(app, ringhold_client):
    """A result renews the earlier ones and a nested header. The body does not need the tasks' own results."""
    inner = app.GroupResult("inner", [app.AsyncResult("task-1"), app.AsyncResult("task-2")])
    first, second, last = header_of(app, 3, [app.AsyncResult("task-0"), inner])
    large = "x" * (3 * MIB + 1)
    app.backend.mark_as_done(first.id, large, first, store_result=False)
    day_s = app.backend.expires
    for record in ringhold_client.scan():  # as if most of a day had passed
        ringhold_client.touch(record.key, max(0.001, record.ttl_s - 0.9 * day_s))
    wait_until(lambda: not ringhold_client.exists(CHORD + "renewed"), "a renewal is due")
    app.backend.mark_as_done(second.id, 2, second, store_result=False)
    short_lived = [record.key.decode() for record in ringhold_client.scan() if record.ttl_s < 1.9 * day_s]
    assert short_lived == [CHORD + "renewed", CHORD + "state"]
    app.backend.mark_as_done(last.id, 3, last, store_result=False)
    assert bodies(app) == [[large, [2, 3]]]
    assert keys(ringhold_client, CHORD) == ["done"]


def test_a_chord_runs_again_after_it_has_expired(app, ringhold_client):
    """The results that have outlived its state do not count."""
    first, _ = header_of(app, 2)
    app.backend.on_chord_part_return(first, "SUCCESS", "old")
    ringhold_client.delete(CHORD + "state")
    for task in header_of(app, 2):
        app.backend.on_chord_part_return(task, "SUCCESS", "new")
    assert bodies(app) == [["new", "new"]]


def test_a_chord_of_0_2_0_goes_on(app, ringhold_client):
    """Its results are renewed."""
    ringhold_client.set(CHORD + "state", '{"size":3,"returned":1}', ttl=600)
    ringhold_client.set(CHORD + "part/0000000000/task-0", '["task-0", "SUCCESS", "old"]', ttl=600)
    first, second, last = tasks_of(app, 3)
    for task in (first, second):
        app.backend.mark_as_done(task.id, "new", task)
    assert json.loads(ringhold_client.get(CHORD + "state").value) == {"size": 3, "returned": 2}
    assert ringhold_client.get(CHORD + "part/0000000000/task-0").ttl_s > 600
    app.backend.mark_as_done(last.id, "new", last)
    assert bodies(app) == [["old", "new", "new"]]


class LossyClient(Client):
    """Loses the answer to one of its calls."""

    calls_left = 0

    def __init__(self, *arguments, **options) -> None:
        super().__init__(*arguments, **options)
        self._send = self._sender.run
        self._sender.run = self._run

    def _run(self, call):
        result = self._send(call)
        self.calls_left -= 1
        if self.calls_left == 0:
            raise InDoubt("IN_DOUBT", "the answer is lost")
        return result


@pytest.mark.exhaustive
def test_each_step_of_a_chord_is_repeated(app, ringhold_client):
    """With result_backend_always_retry, the body is sent once with all results, whichever answer is lost."""
    app.conf.result_backend_always_retry = True
    with LossyClient() as lossy:
        app.backend.client = lossy
        lost = 0
        while lossy.calls_left <= 0:
            lost += 1
            lossy.calls_left = lost
            header_of(app, 1)
            app.backend.add_to_chord("id", app.AsyncResult("task-1"))
            for number, task in enumerate(tasks_of(app, 2)):
                app.backend.on_chord_part_return(task, "SUCCESS", number)
            assert (bodies(app), keys(ringhold_client)) == ([[0, 1]], [CHORD + "done"]), lost
            ringhold_client.delete(CHORD + "done")
    assert lost > 10


def test_a_failing_hook_does_not_end_the_retries(app, caplog):
    app.conf.result_backend_always_retry = True
    app.backend.on_backend_retryable_error = lambda _error: 1 / 0
    with LossyClient() as lossy:
        app.backend.client = lossy
        header_of(app, 1)
        lossy.calls_left = 2  # the first only checks the field names of a patch, and may fail
        (task,) = tasks_of(app, 1)
        app.backend.on_chord_part_return(task, "SUCCESS", 7)
    assert bodies(app) == [[7]]
    assert "ZeroDivisionError" in caplog.text


def test_the_body_waits_for_a_full_broker(app, monkeypatch):
    """It is sent again after the pause of task_publish_retry_policy."""
    from amqp.exceptions import MessageNacked
    from kombu.transport.memory import Channel

    pauses = []
    put = Channel._put

    def put_after_a_pause(*arguments, **options):
        if not pauses:
            raise MessageNacked
        put(*arguments, **options)

    monkeypatch.setattr(Channel, "_put", put_after_a_pause)
    monkeypatch.setattr("kombu.utils.functional.sleep", pauses.append)
    app.conf.task_publish_retry_policy = {"max_retries": 3, "retry_errors": (MessageNacked,), "interval_start": 0.5}
    (only,) = header_of(app, 1)
    app.backend.mark_as_done(only.id, 1, only)
    assert bodies(app) == [[1]]


@pytest.mark.exhaustive
def test_a_task_ends_although_its_earlier_state_has_lost_chunks(app, ringhold_client):
    """Celery reads the earlier state before each write. After `ringhold recover`, some of its chunks may be gone."""
    (only,) = header_of(app, 1)
    only.args = ["x" * MIB]
    app.backend.store_result(only.id, None, "STARTED", request=only)
    _, chunk, *_ = ringhold_client.scan(prefix="celery-task-meta-", keys_only=True)
    ringhold_client.delete(chunk)
    only.args = []
    app.backend.mark_as_done(only.id, 1, only)
    assert bodies(app) == [[app.backend.get_result(only.id)]] == [[1]]
    assert keys(ringhold_client, "celery-task-meta-") == [only.id]


@pytest.mark.exhaustive
def test_a_cluster_that_is_restored_at_the_same_addresses(app, ringhold_cluster, ringhold_client, tmp_path):
    """The backends write to it while it is empty. `--only-missing` keeps that, and a chord of the backup goes on."""
    from ringhold.integrations.django.cache import RingholdCache

    def backup(verb, *options):
        command = [sys.executable, "-m", "ringhold", "backup", verb, tmp_path / "backups", *options]
        return subprocess.run([*command, "--endpoints", ringhold_cluster.endpoints[0]], check=False).returncode

    cache = RingholdCache(ringhold_cluster.endpoints, {"TIMEOUT": None})
    cache.set_many({"kept": "old", "changed": "old"})
    large = "x" * (MIB + 1)
    first, last = header_of(app, 2)
    app.backend.mark_as_done(first.id, large, first)
    assert backup("create") == 0
    ringhold_client.admin.create_user("root", roles=["admin"])  # so that the reset makes a new cluster
    ringhold_cluster.reset()
    cache.set("changed", "new")
    assert backup("restore") != 0
    assert backup("restore", "--only-missing", "--ttl=elapsed") == 0
    assert cache.get_many(["kept", "changed"]) == {"kept": "old", "changed": "new"}
    app.backend.mark_as_done(last.id, 2, last)
    assert bodies(app) == [[app.backend.get_result(first.id), 2]] == [[large, 2]]


def test_a_celery_without_the_private_hooks_is_named_in_a_warning(ringhold_cluster, monkeypatch, caplog):
    """Results are still stored, because `set` is Celery's public way."""
    from celery import Celery
    from celery.backends import base

    from ringhold.integrations.celery.backend import HOOKS

    for owner in base.KeyValueStoreBackend.__mro__:
        for hook in HOOKS.keys() & vars(owner).keys():
            monkeypatch.delattr(owner, hook)
    with Celery(broker="memory://", backend=f"ringhold://{ringhold_cluster.endpoints[0]}") as app:
        app.backend.set(b"result", b"42")
        assert app.backend.get(b"result") == b"42"
    assert all(f"lacks {hook}, so {loss}" in caplog.text for hook, loss in HOOKS.items())
