"""The backends for Django under Django's own tests, under gunicorn, and with odd input.

Run by make integrations-test. django_site/host_suite.py lists the tests of Django that are left out, and why.
"""

import asyncio
import json
import os
import re
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from decimal import Decimal
from http.client import HTTPConnection
from pathlib import Path

import django
import pytest
from django.conf import settings
from django.contrib.sessions.backends.base import UpdateError
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings
from support.host_sources import host_source
from support.node_certificates import certificates
from support.nodes import node_processes, running_nodes

from ringhold import AccessDenied, Client, Grant, Right, Role, Tls
from ringhold.integrations.django.cache import RingholdCache
from ringhold.integrations.django.sessions import SessionStore, end_sessions
from ringhold.testing import LocalCluster

SITE = Path(__file__).with_name("django_site")
BACKEND = "ringhold.integrations.django.cache.RingholdCache"
MIB = 1024 * 1024

pytestmark = pytest.mark.filterwarnings("ignore::django.core.cache.CacheKeyWarning")


def site_environment(*folders: Path, **variables: str) -> dict[str, str]:
    path = os.pathsep.join([str(SITE), *map(str, folders), *filter(None, [os.environ.get("PYTHONPATH")])])
    return os.environ | {"PYTHONPATH": path, "DJANGO_SETTINGS_MODULE": "site_settings"} | variables


def test_the_tests_of_django(ringhold_cluster, tmp_path):
    """Its tests of caches, of sessions and of their middleware pass, and none is skipped."""
    source = host_source("django", ("tests/cache/", "tests/sessions_tests/"), tmp_path)
    environment = site_environment(source / "tests", FURTHER_APPS="cache sessions_tests")
    command = [sys.executable, "-m", "django", "test", "host_suite"]
    done = subprocess.run(command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False)
    print(done.stderr)
    assert "\nOK\n" in done.stderr
    assert int(re.search(r"^Ran (\d+) tests", done.stderr, re.MULTILINE)[1]) > 170


class Browser:
    def __init__(self, address):
        self._address, self._cookie = address, ""

    def get(self, path):
        with closing(HTTPConnection(*self._address, timeout=120)) as connection:
            connection.request("GET", f"/{path}", headers={"Cookie": self._cookie})
            response = connection.getresponse()
            self._cookie = response.getheader("Set-Cookie", self._cookie).partition(";")[0]
            assert response.status == 200
            return json.load(response)


@pytest.mark.parametrize("worker", ["sync", "gthread"])
def test_gunicorn_with_preload(worker, tmp_path):
    """The workers inherit a connected client. No increment is lost, no request fails with a node, and logouts hold."""
    log = tmp_path / "gunicorn.log"
    with LocalCluster(3) as cluster, socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as errors:
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2", f"--worker-class={worker}"]
        command += [f"--bind=fd://{listener.fileno()}", "--timeout=0", "--max-requests=25", "site_wsgi"]
        command += ["--threads=3"] if worker == "gthread" else []
        environment = site_environment(
            RINGHOLD_ENDPOINTS=",".join(cluster.endpoints), HOME=str(tmp_path), XDG_RUNTIME_DIR=str(tmp_path)
        )
        address = listener.getsockname()
        with subprocess.Popen(
            command, env=environment, cwd=tmp_path, stderr=errors, pass_fds=[listener.fileno()]
        ) as master:
            listener.close()  # so that requests fail if gunicorn does
            try:
                phone, laptop, tablet, other = (Browser(address) for _ in range(4))
                for browser, name in {phone: "ann", laptop: "ann", tablet: "ann", other: "bob"}.items():
                    assert browser.get(f"log_in/{name}") == {"user": name}
                with ThreadPoolExecutor(4) as threads:
                    running = threads.map(Browser(address).get, ["count", "count_in_a_loop"] * 30)
                    cluster.kill("node-1")
                    counts = list(running)
                assert laptop.get("log_out_others") == {"ended": 2}
                assert [each.get("who")["user"] for each in (phone, laptop, tablet, other)] == ["", "ann", "", "bob"]
            finally:
                master.terminate()
                print(log.read_text())
    assert sorted(each["count"] for each in counts) == [*range(1, 61)]
    assert len({each["pid"] for each in counts} - {master.pid}) > 1
    assert master.returncode == 0
    assert "Traceback" not in log.read_text()


@pytest.fixture(scope="module", autouse=True)
def _django_in_this_process():
    settings.configure(SECRET_KEY="for tests")
    django.setup()


@pytest.fixture
def cache(ringhold_cluster):
    default = {"BACKEND": BACKEND, "LOCATION": ringhold_cluster.endpoints}
    with override_settings(CACHES={"default": default, "other_site": default | {"KEY_PREFIX": "other"}}):
        yield caches["default"]


def test_odd_keys(cache):
    """Keys of any length and with any characters are kept apart."""
    keys = ["", "\0", "{tag}", "\ud800", "ü" * 600, "k" * 100_000 + "1", "k" * 100_000 + "2", 7]
    assert cache.set_many({key: number for number, key in enumerate(keys)}) == []
    assert [cache.get(key) for key in keys] == [*range(len(keys))]


@pytest.mark.parametrize("size", [MIB, 3 * MIB, 5 * MIB])
def test_a_value_that_is_too_large(cache, size, caplog):
    """It is not cached, and the value before it is not served either."""
    cache.set_many({"a": "old", "b": "old"})
    cache.set("a", bytes(size))
    assert cache.set_many({"b": bytes(size), "c": "new"}) == ["b"]
    assert cache.add("d", bytes(size)) is False
    assert cache.get_many("abcd") == {"c": "new"}
    assert caplog.text.count("is not cached") == 3


def test_more_than_fits_into_a_batch(cache):
    """By number and by size."""
    entries = {f"small-{number}": number for number in range(1_100)} | {name: bytes(900_000) for name in "abcde"}
    assert cache.set_many(entries) == []
    assert cache.get_many(entries) == entries
    cache.delete_many(entries)
    assert cache.client.count() == 0


def test_timeouts(cache):
    """Those beyond 100 years never end, negative ones at once, and an increment changes none."""
    for timeout, ttl_s in [
        (None, None),
        (10**12, None),
        (float("inf"), None),
        (3_600.5, pytest.approx(3_600, abs=600)),
    ]:
        cache.set("key", 1, timeout)
        assert (cache.incr("key"), cache.incr("key", 0.5)) == (2, 2.5)
        assert cache.client.get("django/cache/:1:key").ttl_s == ttl_s
    assert cache.add("key", 1, -1) is False
    cache.set("key", 1, -1)
    assert cache.touch("key", -1) is False


def test_increments_of_any_number(cache):
    """Those that the cluster can't add are atomic, too."""
    cache.set_many({"large": 2**63 - 1, "price": Decimal("0.10")})
    assert (cache.incr("large"), cache.decr("large", 2**70)) == (2**63, 2**63 - 2**70)
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda _: asyncio.run(cache.aincr("price", Decimal("0.01"))), range(10)))
    assert cache.get("price") == Decimal("0.20")
    with pytest.raises(ValueError, match="not found"):
        cache.incr("missing", 0.5)


def test_another_serializer(ringhold_client):
    """With JSON, nothing is pickled."""
    cache = RingholdCache(os.environ["RINGHOLD_ENDPOINTS"], {"OPTIONS": {"serializer": json, "prefix": "shop/"}})
    cache.set("key", {"a": 1})
    assert (cache.get("key"), ringhold_client.get("shop/cache/:1:key").value) == ({"a": 1}, b'{"a": 1}')


@pytest.mark.parametrize(
    ("location", "options", "problem"),
    [
        ("a:1", {"db": 5}, "not db"),
        ("redis://a:1", {}, "redis"),
        ("a:1", {"timeout": "5"}, "seconds"),
        ("a:1", {"prefix": "site1"}, "require_separator"),
    ],
)
def test_wrong_settings(location, options, problem):
    """They are reported before anything is sent."""
    with pytest.raises(ImproperlyConfigured, match=problem):
        RingholdCache(location, {"OPTIONS": options})


def test_entries_under_a_prefix_without_a_separator_stay_readable(ringhold_cluster):
    options = {"prefix": "site1", "require_separator": False}
    cache = RingholdCache(os.environ["RINGHOLD_ENDPOINTS"], {"OPTIONS": options})
    cache.client.set("site1cache/:1:visits", "7")
    assert cache.get("visits") == 7


def test_sessions_need_a_cache_in_ringhold():
    """The message names the setting."""
    with pytest.raises(ImproperlyConfigured, match="SESSION_CACHE_ALIAS"):
        SessionStore()


def session_of(user_id):
    session = SessionStore()
    session["_auth_user_id"] = str(user_id)
    session.save()
    return session


def test_ending_the_sessions_of_a_user(cache):
    """It spares other users and other sites, and a request that is running does not bring a session back."""
    ended, spared = [session_of(1) for _ in range(250)], session_of(11)
    with override_settings(SESSION_CACHE_ALIAS="other_site"):
        of_other_site = session_of(1)
    assert (end_sessions(1), end_sessions(1)) == (250, 0)
    with pytest.raises(UpdateError):
        ended[0].save()
    assert [each.exists(each.session_key) for each in (ended[0], spared, of_other_site)] == [False, True, True]
    with pytest.raises(ValueError, match="primary key"):
        end_sessions(None)


def test_what_is_stored_of_a_session(cache):
    """It has a TTL, does not reveal its key, and outlasts `clear`, as do the records of others."""
    session = session_of(1)
    session.set_expiry(timedelta(hours=1))
    session.save()
    cache.client.set("django/other", "")
    cache.set("key", "value")
    cache.clear()
    other, record = cache.client.scan()
    assert (other.key, record.ttl_s) == (b"django/other", pytest.approx(3_600, abs=600))
    assert session.session_key.encode() not in record.key + record.value
    for seconds in (600.5, 200 * 365 * 86_400, int(time.time())):  # the client takes the last for a mistake
        session.set_expiry(seconds)
        session.save()
        assert SessionStore(session.session_key).get_expiry_age() == seconds
    session.set_expiry(-timedelta(seconds=1))
    session.save()
    assert SessionStore(session.session_key).load() == {}


@pytest.mark.parametrize("cookie", ["x" * 100_000, "\ud800" * 8, "\0" * 8], ids=["long", "surrogates", "NUL"])
def test_odd_cookies(cache, cookie):
    """They are unknown sessions."""
    session = SessionStore(cookie)
    assert (session.load(), session.session_key) == ({}, None)


def test_tls_and_the_rights_of_the_guide(tmp_path):
    """A URL names the CA and the token of a user who may use only `django/`."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "4"])
    node.certificates = certificates(tmp_path / "certs", node.name)
    tls = Tls(node.certificates / "ca.crt")
    with running_nodes([node]):
        with Client(node.grpc, tls=tls) as first:
            root = first.admin.create_user("root", roles=["admin"])
        with Client(node.grpc, tls=tls, token=root) as admin:
            grants = tuple(Grant(right, b"django/") for right in (Right.READ, Right.WRITE, Right.QUERY))
            admin.admin.change_access(Role("site", grants))
            (tmp_path / "token").write_text(admin.admin.create_user("site", roles=["site"]))
        url = f"ringhold://{node.grpc}?tls_ca_file={tls.ca_file}"
        with override_settings(
            CACHES={"default": {"BACKEND": BACKEND, "LOCATION": f"{url}&token_file={tmp_path}/token"}}
        ):
            cache = caches["default"]
            assert (cache.add("key", 1), cache.incr("key"), cache.clear()) == (True, 2, None)
            session_of(1)
            assert end_sessions(1) == 1
        with pytest.raises(AccessDenied):
            RingholdCache(url, {}).get("key")


UNDER_PYTEST_DJANGO = """
import pytest
from django.core.cache import cache
from django.db.models.signals import post_migrate
from limits.storage import storage_from_string

import ringhold.integrations.limits
from ringhold import Client

storage = storage_from_string("ringhold://")
assert cache.client  # so the backend has a client of the developer's cluster
post_migrate.connect(lambda **_: cache.clear(), weak=False)

@pytest.fixture(autouse=True)
def clean(request):
    if "ringhold_cluster" in request.fixturenames:
        with Client() as client:
            client.delete_range(whole_cluster=True)
    yield
    cache.clear()
    storage.reset()

def test_the_cache(db, ringhold_client):
    cache.clear()
    cache.set("key", 1)
    assert ringhold_client.count() == 1

def test_without_the_fixture():
    cache.set("key", 1)
"""


def test_pytest_django_spares_the_developers_cluster(ringhold_client, pytester, monkeypatch):
    """Migrations, autouse fixtures, the test and later tests reach the cluster of the fixture."""
    keys = [b"django/cache/:1:precious", b"limits/fixed/precious"]
    for key in keys:
        ringhold_client.set(key, "1")
    monkeypatch.setenv("PYTHONPATH", site_environment()["PYTHONPATH"])
    pytester.makepyfile(UNDER_PYTEST_DJANGO)
    plugins = ["--disable-plugin-autoload", "-p", "django", "-p", "ringhold.testing.pytest_plugin"]
    pytester.runpytest_subprocess(*plugins, "--ds=site_settings").assert_outcomes(passed=2)
    assert list(ringhold_client.scan(keys_only=True)) == keys


def test_a_new_cluster_at_the_same_addresses(ringhold_cluster):
    """Each operation of the cache and of sessions works if it is the first after the change."""
    operations = [
        lambda cache: cache.get("old") is None,
        lambda cache: cache.get_many(["old", "other"]) == {},
        lambda cache: not cache.has_key("old"),
        lambda cache: not cache.touch("old"),
        lambda cache: not cache.delete("old"),
        lambda cache: cache.add("a", 1),
        lambda cache: cache.incr("a") == 2,
        lambda cache: cache.incr("a", 0.5) == 2.5,
        lambda cache: cache.set_many({"b": 1, "c": 1}) == [],
        lambda cache: cache.delete_many("ab") is None and cache.get_many("abc") == {"c": 1},
        lambda cache: cache.clear() is None and cache.client.count() == 0,
        lambda _: SessionStore("a" * 32).load() == {},
        lambda _: session_of(1).session_key,
        lambda _: end_sessions(1) == 1,
    ]
    # Caches with different timeouts do not share their client.
    aliases = {str(n): {"BACKEND": BACKEND, "OPTIONS": {"timeout": 60 + n}} for n in range(len(operations))}
    with override_settings(CACHES=aliases):
        for alias in aliases:
            caches[alias].set("old", 1)
        caches["0"].client.admin.create_user("root", roles=["admin"])  # so that the reset makes a new cluster
        ringhold_cluster.reset()
        for alias, operation in zip(aliases, operations, strict=True):
            with override_settings(SESSION_CACHE_ALIAS=alias):
                assert operation(caches[alias]), alias
