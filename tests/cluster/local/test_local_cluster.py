"""`ringhold.testing`: local clusters, and the fixtures for pytest."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from support.nodes import wait_until

from ringhold.api.backup.continuous.modes import next_mode
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ringhold.testing import LocalCluster, NodeNotReady

pytestmark = pytest.mark.long

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "guide" / "testing.md"
WITH_FIXTURES, FASTAPI_APP, FASTAPI_TESTS, WITHOUT_PYTEST = re.findall(
    r"^```python\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE
)
PLUGIN = ("--disable-plugin-autoload", "-p", "ringhold.testing.pytest_plugin", "-W", "error")

AFTER_THE_GUIDE = """
from ringhold import Client

def test_the_environment_leads_to_an_empty_cluster(ringhold_cluster):
    with Client(timeout=60) as client:
        assert (client.count(), client.list_indexes()) == (0, [])
"""

WITH_A_SCHEMA = """
import pytest

@pytest.fixture(scope="session", autouse=True)
def schema(ringhold_session_cluster):
    with ringhold_session_cluster.client() as client:
        client.create_index("mail", fields=["mail"], unique=True)

@pytest.mark.parametrize("change", ["add", "drop", "add users", "nothing"])
def test_it(ringhold_client, change):
    assert [(each.name, each.unique) for each in ringhold_client.list_indexes()] == [("mail", True)]
    ringhold_client.set(change, '{"mail": "a", "city": "b"}')
    assert [match.key.decode() for match in ringhold_client.find("mail", "a")] == [change]
    if change == "add":
        ringhold_client.create_index("city", fields=["city"])
    if change == "drop":
        ringhold_client.drop_index("mail", wait=True)
    if change == "add users":
        ringhold_client.admin.create_user("root", roles=["admin"])
"""

WITH_FIRST_USERS = """
import pytest
from ringhold.testing import LocalCluster

TOKEN = "rh_" + "a" * 43

@pytest.fixture(scope="session")
def ringhold_session_cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("users")
    (folder / "admin").write_text(TOKEN)
    with LocalCluster(settings={"first_users_dir": str(folder)}) as cluster:
        yield cluster

@pytest.mark.parametrize("turn", [1, 2])
def test_it(ringhold_cluster, turn):
    with ringhold_cluster.client(token=TOKEN) as client:
        assert client.increment("key") == 1
"""

WITH_MODULE_CLIENTS = """
import asyncio, dataclasses, os, pytest, subprocess
from ringhold import AsyncClient, Client, Index

@dataclasses.dataclass
class Show:
    __indexes__ = (Index("by_title", "title"),)
    title: str

connected, unused, by_url, closed = Client(), Client(), Client("ringhold://"), Client()
asynchronous, explicit = AsyncClient(), Client(os.environ["RINGHOLD_ENDPOINTS"])
shows, view, admin = connected.collection(Show, prefix="show/"), unused.namespace("own/"), connected.admin
closed.close()

def test_connect_to_the_developers_cluster():
    global watch
    connected.set("own/n", "100")
    assert asyncio.run(asynchronous.exists("own/n"))
    watch = connected.watch("own/n", with_present=True)

@pytest.fixture(scope="module")
def wider():
    shows.ensure_indexes()
    with Client() as client:
        assert not client.exists("own/n")
        yield client
    connected.delete_range(whole_cluster=True)  # after a test without the fixture

def inherited_endpoints():
    return subprocess.check_output(["printenv", "RINGHOLD_ENDPOINTS"], text=True).strip()

@pytest.fixture(autouse=True)
def before_our_fixtures(request):
    is_redirected = "ringhold_cluster" in request.fixturenames
    assert (inherited_endpoints() not in repr(explicit)) == is_redirected
    yield
    assert (inherited_endpoints() not in repr(explicit)) == is_redirected

@pytest.fixture(scope="module")
def seeded(ringhold_session_cluster):
    assert inherited_endpoints() == ringhold_session_cluster.endpoints[0]
    connected.set("seed", "1")

@pytest.fixture(scope="module")
def shared():
    return connected.get("own/n")

@pytest.fixture(scope="module")
def unshared():
    return connected.get("own/n")

def test_before_the_fixture(seeded, shared, unshared):
    assert connected.get("own/n") == shared == unshared
    assert inherited_endpoints() == os.environ["RINGHOLD_ENDPOINTS"]

def test_with_a_fixture_from_that_cluster(shared, ringhold_client):
    pass

def test_redirected(wider, ringhold_client):
    with pytest.raises(ValueError, match="created before the test"):
        watch.poll()
    numbers = [each.increment("own/n") for each in (connected, by_url, wider, ringhold_client)]
    assert [*numbers, view.increment("n"), asyncio.run(asynchronous.increment("own/n"))] == [1, 2, 3, 4, 5, 6]
    shows.set("a", Show("Faust"))
    assert shows.query({"title": "Faust"}).count() == ringhold_client.count(prefix="show/") == 1
    assert explicit.get("own/n").value == b"100"
    with pytest.raises(ValueError, match="created before the test"):
        admin.set_quota("own/", 0)
    with pytest.raises(ValueError, match="closed"):
        closed.get("own/n")
    connected.admin.set_replication_factor(3)

def test_in_a_replaced_cluster(ringhold_cluster):
    assert connected.increment("own/n") == 1

def test_with_a_cleared_environment(ringhold_cluster, monkeypatch):
    monkeypatch.delenv("RINGHOLD_ENDPOINTS")
    with Client() as client:
        assert ringhold_cluster.endpoints[0] in repr(client)

def test_without_the_fixture():
    assert watch.poll().record.value == b"100"
    assert connected.get("own/n").value == b"100"
    assert admin.topology().cluster_id == explicit.admin.topology().cluster_id
"""

WITH_POOLS = """
import multiprocessing, os, pytest
from concurrent.futures import ProcessPoolExecutor
from ringhold import Client

preloaded = Client()
multiprocessing.set_forkserver_preload([__name__])

def seen():
    return os.environ.get("RINGHOLD_TOKEN"), os.environ["RINGHOLD_ENDPOINTS"], repr(Client()), repr(preloaded)

def check_worker(token, endpoint):
    with ProcessPoolExecutor(1, multiprocessing.get_context("forkserver")) as pool:
        its_token, *others = pool.submit(seen).result()
    assert its_token == token and all(endpoint in each for each in others)

@pytest.fixture(scope="module")
def wider(ringhold_session_cluster):
    check_worker(None, ringhold_session_cluster.endpoints[0])

def test_before():
    check_worker("own", "own.invalid:1")

def test_redirected(wider, ringhold_cluster):
    check_worker(None, ringhold_cluster.endpoints[0])

def test_after():
    check_worker("own", "own.invalid:1")
"""

KILLED_WITH_A_FORK = """
import os, sys
from ringhold.testing import LocalCluster

with LocalCluster(parent_dir=sys.argv[1]) as cluster:
    if not (child := os.fork()):
        sys.exit()  # through the end of the block
    os.waitpid(child, 0)
    assert cluster.log("node-1")
    if os.fork():
        print("ready", flush=True)
    sys.stdin.read()
"""


def test_the_fixtures(pytester, monkeypatch):
    """The tests of the guide pass, whatever cluster the developer's environment names."""
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", "not an address")
    monkeypatch.setenv("RINGHOLD_TLS_CA_FILE", "missing.crt")
    monkeypatch.setenv("RINGHOLD_NO_SETTING", "1")
    pytester.makepyfile(WITH_FIXTURES + AFTER_THE_GUIDE)
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=3)


def test_the_workers_of_a_pool_use_the_cluster_of_their_test(pytester, monkeypatch):
    """Their fork server has the environment of an earlier test."""
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", "own.invalid:1")
    monkeypatch.setenv("RINGHOLD_TOKEN", "own")
    pytester.makepyfile(WITH_POOLS)
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=3)


@pytest.mark.exhaustive
def test_existing_clients_leave_the_developers_cluster_alone(pytester, ringhold_client):
    """Our own fixture stands for that cluster. The FastAPI recipe also has a module-level client."""
    pytester.makepyfile(app=FASTAPI_APP, test_app=FASTAPI_TESTS, test_clients=WITH_MODULE_CLIENTS)
    result = pytester.runpytest_subprocess(*PLUGIN)
    result.assert_outcomes(passed=8, errors=1)
    result.stdout.fnmatch_lines(["*'shared' was set up before*"])
    assert [(each.key, each.value) for each in ringhold_client.scan()] == [(b"own/n", b"100")]
    assert ringhold_client.list_indexes() == []


@pytest.mark.exhaustive
def test_a_call_at_import_fails_only_the_tests_that_use_the_cluster(pytester, ringhold_client):
    program = "import ringhold\nringhold.Client().exists('a')\ndef test_a(): pass\ndef test_b(ringhold_client): pass"
    pytester.makepyfile(test_import=program)
    result = pytester.runpytest_subprocess(*PLUGIN)
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["*test_import.py:2:*it ran at import*"])


@pytest.mark.exhaustive
def test_the_indexes_of_wider_fixtures_stay(pytester):
    """Each test finds exactly those, whatever the test before has done."""
    pytester.makepyfile(WITH_A_SCHEMA)
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=4)


@pytest.mark.exhaustive
def test_the_indexes_of_tests_stay_on_request(pytester):
    """A program may declare them only once, at its first use."""
    later = "def test_later(ringhold_client): assert ringhold_client.list_indexes()[0].name == 'city'"
    pytester.makepyfile(WITH_FIXTURES + later)
    pytester.runpytest_subprocess(*PLUGIN, "-o", "ringhold_keep_indexes=true").assert_outcomes(passed=3)


@pytest.mark.exhaustive
def test_a_cluster_that_starts_with_users(pytester):
    """The fixtures have no token for it, so each test gets a new cluster."""
    pytester.makepyfile(WITH_FIRST_USERS)
    pytester.runpytest_subprocess(*PLUGIN).assert_outcomes(passed=2)


def test_the_plugin_disturbs_no_pytest(pytester):
    """It needs no type that pytest 6 lacks, and adds no fixture to a test that uses none of ours."""
    pytester.makepyfile(
        as_in_pytest_6="""
        import pytest
        del pytest.Parser, pytest.Config, pytest.FixtureDef, pytest.PytestPluginManager
        """,
        test_it="""
        def test_it(request):
            assert not [name for name in request.fixturenames if "ringhold" in name]
        """,
    )
    pytester.runpytest_subprocess("-p", "as_in_pytest_6", *PLUGIN).assert_outcomes(passed=1)


def test_the_plugin_loads_neither_client_nor_node():
    """Every run of pytest imports it."""
    program = "import sys, ringhold.testing.pytest_plugin; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert {name for name in modules if name.startswith(("ringhold.api.client", "ringhold.node", "grpc"))} == set()


def has_ended(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def test_nodes_end_with_their_process(tmp_path):
    """Also after kill -9, and while a fork of the process lives on. The end of a fork does not stop the cluster."""
    command = [sys.executable, "-W", "error", "-c", KILLED_WITH_A_FORK, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert owner.stdout.readline() == b"ready\n"
        fork, node = sorted(psutil.Process(owner.pid).children(), key=lambda child: "serve" in child.cmdline())
        assert not has_ended(node)
        os.kill(owner.pid, signal.SIGKILL)
        wait_until(lambda: has_ended(node), "the node has ended")
        assert not has_ended(fork)


def test_a_node_does_not_start(tmp_path):
    """The error has its reason, and nothing is left."""
    cluster = LocalCluster(settings={"limits.key_bytes_max": "many"}, parent_dir=tmp_path)
    with pytest.raises(NodeNotReady, match=r"node-1 exited with code 2:\n.*KEY_BYTES_MAX"):
        cluster.start()
    assert list(tmp_path.iterdir()) == []
    with pytest.raises(ValueError, match="not running"):
        cluster.client()


@pytest.mark.parametrize("arguments", [{"nodes": 0}, {"nodes": "3"}, {"settings": {"tls_ca_file": "ca.crt"}}])
def test_wrong_arguments(arguments):
    """They are refused before anything starts."""
    with pytest.raises(ValueError, match="a local cluster has"):
        LocalCluster(**arguments)


@pytest.mark.exhaustive
def test_three_nodes():
    """The program of the guide runs."""
    exec(WITHOUT_PYTEST, {})


@pytest.mark.exhaustive
def test_nodes_with_users_restart_in_any_order():
    """One of the two is the only voter of the system group, and the other refuses all requests without it."""
    with LocalCluster(2, settings={"replication_factor": 1}) as cluster:
        with cluster.client(timeout=60) as client:
            client.admin.create_user("root", roles=["admin"])
        for name, other in (cluster.names, reversed(cluster.names)):
            cluster.kill(other)
            cluster.restart(name)
        assert any("access_rules_outdated" in cluster.log(name) for name in cluster.names)


@pytest.mark.exhaustive
def test_a_reset_removes_quotas_and_brings_back_the_filter_of_an_index():
    """Also if an index that differs only in its filter has taken the name."""
    with LocalCluster() as cluster, cluster.client(timeout=60) as client:
        kept = client.create_index("open", prefix="user/", fields=["login"], filter={"closed": False})
        client.drop_index("open", wait=True)
        client.create_index("open", prefix="user/", fields=["login"])
        client.admin.set_quota("user/", 0)
        cluster.reset(keep_indexes=[kept])
        assert (client.admin.quotas(), [each.filter for each in client.list_indexes()]) == ([], [kept.filter])
        client.set("user/1", "{}")


@pytest.mark.exhaustive
def test_a_reset_after_any_change():
    """It brings back killed nodes, and removes users, a freeze and changes of members."""
    with LocalCluster() as cluster:
        endpoints = cluster.endpoints
        for disturb in (
            lambda _: cluster.kill("node-1"),
            lambda admin: admin.create_user("root", roles=["admin"]),
            lambda admin: admin.set_replication_factor(3),
            lambda admin: admin.backups.change_mode(next_mode(admin.backups.mode(), ClusterMode.KIND_FROZEN)),
        ):
            with cluster.client(timeout=60) as client:
                client.set("key", "value")
                disturb(client.admin)
            cluster.reset()
            with cluster.client(timeout=60) as client:
                assert (client.count(), client.admin.topology().replication_factor) == (0, 1)
        assert cluster.endpoints == endpoints
        with pytest.raises(ValueError, match="no node 'node-2', only node-1"):
            cluster.kill("node-2")


@pytest.mark.exhaustive
def test_each_process_of_xdist_has_its_cluster(pytester):
    """Both run the same test."""
    pytester.makepyfile(
        """
        def test_alone(ringhold_cluster, ringhold_client):
            assert ringhold_client.increment("key") == 1
            open(ringhold_cluster.endpoints[0] + ".used", "x").close()
        """
    )
    pytester.runpytest_subprocess(*PLUGIN, "-p", "xdist", "--dist=each", "--tx=2*popen").assert_outcomes(passed=2)
