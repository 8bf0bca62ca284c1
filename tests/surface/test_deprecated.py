"""The old names of docs/reference/deprecated.md do what they did, against real nodes, and say that they are old."""

import dataclasses
import inspect
import json
import pickle
import subprocess
import sys
import warnings
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

import grpc
import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.command_line import runner_for
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes
from support.ports import free_ports
from support.releases import (
    RELEASE_0_1,
    RELEASE_0_1_FORMAT_1,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
)

import ringhold
from ringhold import AsyncClient, Change, Client, ClientConfig, InDoubt, Match, MutationResult, RequestOutcome
from ringhold.api.proto.ringhold.v1 import cluster_pb2, cluster_pb2_grpc
from ringhold.integrations.process_clients import ConnectedBackend
from ringhold.node.cli import deprecated as cli_aliases
from ringhold.node.cli.settings import given_settings, make_config
from ringhold.node.server import deprecated as server_aliases
from ringhold.node.server.metrics.metric_families import gauge, texts_of

PICKLED = ("Index", "RecordProblem", "Role", "Grant", "Right")
OLD_PROGRAM = Path(__file__).with_name("deprecated_program.py")
MODELS_PROGRAM = Path(__file__).with_name("deprecated_models_program.py")
PAGE = Path(__file__).parents[2] / "docs" / "reference" / "deprecated.md"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_nodes(node_processes(tmp_path_factory.mktemp("old-names"), 1, ["--partitions", "2"])) as (one,):
        yield one


@pytest.fixture
def command(node, monkeypatch, capsysbinary):
    return runner_for([node.grpc], monkeypatch, capsysbinary)


@contextmanager
def warns_once(message):
    """The block gives one warning, which points at this file."""
    with pytest.warns(DeprecationWarning, match=message) as caught:
        yield
    assert [each.filename for each in caught] == [__file__]


@pytest.mark.long
@pytest.mark.parametrize(("program", "key"), [(OLD_PROGRAM, "new"), (MODELS_PROGRAM, "users_new")])
def test_an_old_program_runs_with_this_library(node, program, key):
    """Each of its warnings points at one of its own lines."""
    done = subprocess.run(
        [sys.executable, "-Walways::DeprecationWarning", program, node.grpc, key],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, "done\n"), done.stderr
    places = [line.partition(":")[0] for line in done.stderr.splitlines() if "DeprecationWarning" in line]
    assert set(places) == {str(program)}


@pytest.mark.long
@pytest.mark.parametrize(
    ("release", "program", "key"),
    [(RELEASE_0_1_FORMAT_1, OLD_PROGRAM, "old"), (RELEASE_0_2, MODELS_PROGRAM, "users_old")],
)
def test_an_old_program_runs_with_its_own_library(node, release, program, key):
    """The client and the stubs of a release work with today's node. This shows that the program is an old one."""
    done = release.python(str(program), node.grpc, key)
    assert (done.returncode, done.stdout, done.stderr) == (0, "done\n", "")


def test_an_old_name_warns_once():
    """By import and as an attribute, also in the modules that defined it."""
    with warns_once("Fate is deprecated: use RequestOutcome"):
        from ringhold import Fate
    assert Fate is RequestOutcome
    with warns_once("use ClusterTopology"):
        assert ringhold.api.client.Topology is ringhold.ClusterTopology
    with warns_once("use RecommissionNode"):
        from ringhold.api.client.orders import KeepNode
    assert KeepNode is ringhold.RecommissionNode
    with warns_once("use with_key"):
        assert InDoubt("IN_DOUBT", "").about(b"k").key == b"k"


@pytest.mark.filterwarnings("ignore:.* is internal:DeprecationWarning")  # a mock reads every attribute of an object
def test_old_members_are_not_offered_but_can_be_mocked(node):
    """The tests of an old program mock them, with a class or an object as the `spec`."""
    with Client(node.grpc) as client:
        users = client.collection(dataclasses.make_dataclass("User", ["name"]), prefix="u/")
        for owner, old in [(client, "status"), (client, "indexes"), (users, "put"), (client.find("i"), "next_page")]:
            assert old not in dir(owner)
            assert hasattr(mock.Mock(spec=owner), old)
            assert hasattr(mock.Mock(spec=type(owner)), old)
            setattr(owner, old, lambda: "replaced")
            assert getattr(owner, old)() == "replaced"


def test_a_subclass_may_have_a_present_name_already(node):
    """Its own `list_indexes`, written for 0.2.0, keeps its result."""

    class Own(Client):
        def list_indexes(self):
            return {each.name for each in self.index_definitions()}

    with Own(node.grpc) as client, warns_once("Client.index_definitions is deprecated: use list_indexes"):
        assert isinstance(client.list_indexes(), set)


def test_importing_all_names_gives_the_old_ones_without_a_warning():
    """A program may use any of them afterwards, or none."""
    names = {}
    with warnings.catch_warnings(action="error"):
        exec("from ringhold import *\nfrom ringhold.api.client import *", names)
    assert names["Fate"] is RequestOutcome


async def test_timeout_s_is_the_timeout(node):
    """Of the client, and of one call. No call can finish in no time."""
    with warns_once("timeout_s= is deprecated: use timeout="):
        blocking = Client(node.grpc, timeout_s=0)
    with blocking, pytest.raises(ringhold.TimedOut):
        blocking.get("k")
    async with AsyncClient(node.grpc) as client:
        with warns_once("timeout_s="), pytest.raises(ringhold.TimedOut):
            await client.get("k", timeout_s=0)


async def test_methods_that_moved_to_admin_stay_on_the_client(node):
    """They warn at the line of the program, pass their arguments on, and accept `timeout_s`."""
    with Client(node.grpc) as blocking, warns_once("client.explain is deprecated: use client.admin.explain"):
        assert blocking.explain("k", timeout=5) == blocking.admin.explain("k")
    async with AsyncClient(node.grpc) as client:
        with warns_once("client.keep is deprecated: use client.admin.recommission"):
            assert (await client.keep("node-1")).moves == ()
        with pytest.warns(DeprecationWarning, match="is deprecated") as caught, pytest.raises(ringhold.TimedOut):
            await client.status(timeout_s=0)
    assert [each.filename for each in caught] == [__file__, __file__]


VALUES = """
    Record(b"k", b"v", 2, 1, {"i": [b"x"]}), Get("k"), Set("k", "v", {"i": "x"}, b"id", 7), Delete("k", b"id", 7),
    CordonNode("a"), ClusterStatus("c", "id", 1, (), (3,)), Partition(0, ("a",), "a", 5),
    KeyNotFound("KEY_NOT_FOUND", "no", {"key": "6b"}), InDoubt("IN_DOUBT", "maybe", {"anchor": "5"}),
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("release", "own", "present"),
    [
        (
            RELEASE_0_1_FORMAT_1,
            "Resolution(Fate.APPLIED, (Change(3, True),))",
            "Resolution(Fate.APPLIED, (MutationResult(3, True),))",
        ),
        (RELEASE_0_1, 'AccessChange(3, ("a",)), Tls("ca.pem"), Role("r"), Increment("k", 2), Between(1, 2)', None),
        (RELEASE_0_10, 'AccessChange(3, ("a",)), Role("r"), Index("by_n", "n"), Patch("k", {"n": 1})', None),
        (RELEASE_0_9, 'AccessChange(3, ("a",)), Role("r"), Index("by_n", "n"), Patch("k", {"n": 1})', None),
        (RELEASE_0_8, 'AccessChange(3, ("a",)), Role("r"), Index("by_n", "n"), Patch("k", {"n": 1})', None),
        (RELEASE_0_7, 'AccessChange(3, ("a",)), Role("r"), Index("by_n", "n"), Patch("k", {"n": 1})', None),
    ],
)
def test_pickles_of_a_release_load(release, own, present):
    """Task queues and caches keep values over an upgrade, although their classes have moved and got more fields."""
    config = "ClientConfig(keepalive_s=3, coalesce=False, coalesced_wait_s_max=4)"
    program = f"import pickle\nfrom ringhold import *\nprint(pickle.dumps([{config}, {VALUES} {own}]).hex())"
    done = release.python("-c", program)
    assert done.stderr == ""
    loaded_config, *loaded = pickle.loads(bytes.fromhex(done.stdout))
    names = {}
    exec(f"from ringhold import *\nexpected = [{VALUES} {present or own}]", names)
    assert repr(loaded) == repr(names["expected"])
    assert [each.details for each in loaded if isinstance(each, Exception)] == [{"key": "6b"}, {"anchor": "5"}]
    assert dataclasses.replace(loaded_config, keepalive_s=3) == loaded_config
    assert (loaded_config.coalesce, loaded_config.coalesced_wait_s_max, loaded_config.use_proxy) == (False, 4, False)


@pytest.mark.long
def test_pickles_of_models_and_roles_load():
    """Their modules have moved since version 0.3.0."""
    values = "[Index('by_n', 'n'), RecordProblem(b'k', 'n', 'why'), Role('r', (Grant(Right.READ, b'a'),))]"
    done = RELEASE_0_3.python("-c", f"import pickle\nfrom ringhold import *\nprint(pickle.dumps({values}).hex())")
    assert pickle.loads(bytes.fromhex(done.stdout)) == eval(values, {name: getattr(ringhold, name) for name in PICKLED})


OPTIONS = """
    bulk.FileLayout(keys=["id"], time_zone="UTC"), ringhold.Index("by_n", "n", unique=True),
    backup.BackupOptions(incremental=True), backup.RestoreOptions(prefix="a", with_users=False, bytes_per_s_max=9),
    backup.ListedBackup("id", backup.BackupState.COMPLETE, None, 1, 2.0),
"""
CONTINUOUS_BACKUP = """
    backup.FollowOptions(every_s=1.0),
    backup.ListedSeries(id="s", head=None, points=0, first_ms=1, last_ms=2, size=3, written_s=4.0, problem=""),
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("release", "values"),
    [
        pytest.param(RELEASE_0_2, OPTIONS, id="0.2.0"),
        pytest.param(RELEASE_0_3, CONTINUOUS_BACKUP, id="0.3.0"),
        pytest.param(RELEASE_0_9, OPTIONS + CONTINUOUS_BACKUP, id="0.9.0"),
        pytest.param(RELEASE_0_10, OPTIONS + CONTINUOUS_BACKUP, id="0.10.0"),
    ],
)
def test_pickles_of_imports_and_backups_load(release, values):
    """A queued task may have them as its arguments or its result."""
    program = f"import pickle, ringhold\nfrom ringhold.api import backup, bulk\nvalues = [{values}]"
    done = release.python("-c", f"{program}\nprint(pickle.dumps(values).hex())")
    assert done.stderr == ""
    names = {}
    exec(program, names)
    assert pickle.loads(bytes.fromhex(done.stdout)) == names["values"]


def test_methods_look_as_they_are_written():
    """Mocks, decorators and `help` see a coroutine function with the present parameters."""
    assert inspect.iscoroutinefunction(AsyncClient.get)
    assert not inspect.iscoroutinefunction(AsyncClient.find)
    assert list(inspect.signature(Client.status).parameters) == ["self", "timeout"]
    assert next(iter(inspect.signature(Change).parameters)) == "kind"


def test_old_fields_can_be_given_and_replaced():
    """`dataclasses.replace` passes the old name next to the present one."""
    with warns_once("use coalescing_threshold="):
        config = ClientConfig(coalesced_above=3)
    with pytest.warns(DeprecationWarning, match="use coalescing_threshold="):
        assert dataclasses.replace(config, coalesced_above=4) == ClientConfig(coalescing_threshold=4)
    assert Match(b"k", b"v").record is None


def test_change_has_both_meanings():
    """With two arguments it is the result of a mutation, with six what a watch reports."""
    with warns_once("use MutationResult"):
        old = Change(version=3, existed=True)
    assert isinstance(old, Change)
    assert dataclasses.asdict(old) == {"version": 3, "existed": True}
    assert {old} == {MutationResult(3, True)} == {pickle.loads(pickle.dumps(old))}
    watched = Change(ringhold.ChangeKind.DELETE, b"k", 0, 3, None, None)
    assert type(watched) is Change
    assert pickle.loads(pickle.dumps(watched)) == watched != old


@pytest.mark.long
def test_node_keep(command):
    """It is `node recommission`, also after a shared option, and the help does not have it."""
    done = command("node", "-o", "json", "keep", "node-1")
    assert (done.code, done.out) == (0, command("node", "recommission", "node-1", "-o", "json").out)
    assert done.err == "ringhold: warning: `node keep` is deprecated: use `node recommission`\n"
    assert b"keep " not in command("node", "--help").out


@pytest.mark.long
def test_expect_in_each_source(command, monkeypatch, tmp_path):
    """Each is named with what replaces it, and they take precedence over each other as other settings do."""

    def shown(*flags):
        done = command("config", "show", "--data-dir=d", "--seeds=127.0.0.1:1", "-o", "json", *flags)
        return json.loads(done.out)["bootstrap_expect"]["value"], done.err.removeprefix("ringhold: warning: ")

    file = tmp_path / "node.toml"
    file.write_text("expect = 2")
    monkeypatch.setenv("RINGHOLD_CONFIG", str(file))
    assert shown() == (2, f"{file}:1: expect is deprecated: use bootstrap_expect\n")
    monkeypatch.setenv("RINGHOLD_EXPECT", "3")
    assert shown() == (3, "RINGHOLD_EXPECT is deprecated: use RINGHOLD_BOOTSTRAP_EXPECT\n")
    assert shown("--bootstrap-expect=4") == (4, "")
    monkeypatch.setenv("RINGHOLD_BOOTSTRAP_EXPECT", "5")
    assert shown("--expect=6") == (6, "--expect is deprecated: use --bootstrap-expect\n")
    assert command("config", "show", "--data-dir=d", "--expect=x").err.startswith("ringhold: warning: --expect is")
    assert b"--expect" not in command("serve", "--help").out


@pytest.mark.long
def test_local_nodes_form_a_cluster_without_a_given_secret(tmp_path):
    """Two form it by `--expect`, and a third joins. The warnings are events of the log."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(6)]
    environment = {"XDG_STATE_HOME": str(tmp_path / "state"), "RINGHOLD_CLUSTER_SECRET_FILE": ""}
    joining = ["--seeds", ",".join(addresses[3:5]), "--partitions", "2", "--log-format", "json"]
    first, second, third = (
        NodeProcess(f"n{at}", addresses[at], addresses[3 + at], tmp_path / f"n{at}", arguments, environment)
        for at, arguments in enumerate([[*joining, "--expect", "2"]] * 2 + [joining])
    )
    with running_nodes([first, second]), running_nodes([third]), Client(third.grpc) as client:
        assert len(client.admin.topology().nodes) == 3
    (secret,) = (tmp_path / "state" / "ringhold" / "secrets").iterdir()
    events = [json.loads(line) for line in first.output.splitlines()]
    assert [event["reason"] for event in events if event["event"] == "setting_deprecated"] == [
        "--expect is deprecated: use --bootstrap-expect",
        f"set --cluster-secret-file; the node uses {secret}",
    ]


@pytest.mark.parametrize(
    "flags",
    [
        {"expect": "2", "seeds": "127.0.0.1:1,node-2.example:1"},
        {"expect": "2", "grpc": "0.0.0.0:1", "advertise_grpc": "127.0.0.1:1", "insecure": "true"},
        {"expect": "2", "cluster_secret_file": "given"},
        {"expect": "1", "seeds": ""},
        {"bootstrap_expect": "2"},
        {},
    ],
)
def test_other_nodes_get_no_shared_secret(flags, monkeypatch, tmp_path):
    """Not if other machines take part, if there is a secret, or if nothing says that the command line is an old one."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    given = given_settings({"data_dir": str(tmp_path), "seeds": "127.0.0.1:1", **flags}, None)
    assert cli_aliases.secret_of_local_cluster(make_config(given), given) is None
    assert list(tmp_path.iterdir()) == []


def test_a_change_has_one_list_of_operations(node):
    """The order of two lists would be unclear."""
    operations = [cluster_pb2.ClusterOperation(uncordon="node-1")]
    with grpc.insecure_channel(node.grpc) as channel, pytest.raises(grpc.RpcError, match="only one of them"):
        cluster_pb2_grpc.ClusterStub(channel).Change(
            cluster_pb2.ChangeRequest(changes=operations, operations=operations)
        )


async def test_fields_of_unhealthy_nodes_have_their_old_names():
    """A healthy node leaves them empty."""

    async def status(_request, _deadline):
        return cluster_pb2.StatusResponse(nodes=[{"leadership_blockers": ["disk full"]}])

    async def scrub(_request):
        damage = {"is_node_record": True, "description": "a", "action": "b"}
        yield cluster_pb2.ScrubProgress(groups_uncounted=2, damage=[damage])

    assert (await server_aliases.status(status)(None, 0)).nodes[0].reluctant_for == ["disk full"]
    (progress,) = [each async for each in server_aliases.scrub(scrub)(None)]
    assert (progress.uncounted, *((each.is_of_node, each.what, each.done) for each in progress.damage)) == (
        2,
        (True, "a", "b"),
    )
    blocked = gauge("ringhold_leadership_blocked", "", {"disk full": 1}, labels=["reason"])
    _, old = server_aliases.with_old_metrics([blocked])
    assert list(texts_of(old))[1:] == ['ringhold_reluctant{reason="disk full"} 1.0\n']


@pytest.mark.long
def test_old_metrics_have_the_values_of_the_present_ones(node):
    """And the page lists each pair."""
    families = {family.name: family for family in text_string_to_metric_families(metrics_of(node))}
    rows = PAGE.read_text().replace("_total", "").replace("{of}", "").replace("{stream}", "")
    for present, old in server_aliases.OLD_METRICS.items():
        assert [each.value for each in families[old].samples] == [each.value for each in families[present].samples]
        assert f"| `{old}` | `{present}` |".replace("ringhold_", "") in rows


def test_the_client_of_a_backend_can_be_mocked():
    """It was a plain attribute in version 0.2.0."""
    backend = ConnectedBackend()
    backend.client = real = object()
    with mock.patch.object(backend, "client") as fake:
        assert backend.client is fake
    assert backend.client is real
