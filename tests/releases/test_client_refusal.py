"""The client and the commands refuse real clusters below the minimum feature level, and their advice works."""

import asyncio
import json
from contextlib import contextmanager

import pytest
from support.command_line import runner_for
from support.connect_proxy import connect_proxy
from support.nodes import node_processes, running_nodes
from support.releases import RELEASE_0_1_FORMAT_1, RELEASE_0_11, RELEASE_0_12

from ringhold import AsyncClient, Client, ClientConfig, Grant, Right, Role, Set, Unsupported

pytestmark = pytest.mark.long

REFUSAL = "this client needs feature level 9"

CALLS = (
    lambda it: it.set("k", "new", if_absent=True),
    lambda it: it.get("k"),
    lambda it: it.delete("k"),
    lambda it: it.batch([Set(f"k{number}", "new") for number in range(100)]),
    lambda it: it.batch([Set(f"k{number}", "new") for number in range(1_100)], request_id=b"long"),
    lambda it: it.transact().then(Set("k", "new")).commit(),
    lambda it: it.transaction(lambda txn: txn.get("k")),
    lambda it: it.delete_range(prefix="k"),
    lambda it: it.count_matches("city", "Paris"),
    lambda it: it.create_index("by_n", prefix="k/", fields=["n"]),
    lambda it: it.watch("k"),
    lambda it: it.admin.set_quota("k", 1),
)
"""For both kinds of client."""

COMMANDS = (
    "set k new",
    "scan",
    "export records.jsonl",
    "backup create backups",
    "node cordon node-1",
    "status --watch",
    "health",
    "doctor cluster",
    "scrub",
)


def node_of(release, folder):
    (node,) = node_processes(folder, 1, ["--partitions", "2", "--replication-factor", "1"])
    node.release = release
    return node


def by_own_command(node, *arguments):
    done = node.release.python("-P", "-m", "ringhold", *arguments, "--endpoints", node.grpc, "-o", "plain")
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def restart_as(node, release):
    assert node.terminate() == 0
    node.release = release
    node.start()
    node.wait_until_ready()


@contextmanager
def refused():
    with pytest.raises(Unsupported, match=REFUSAL) as caught:
        yield
    assert (caught.value.reason, caught.value.details["needed_level"]) == ("FEATURE_NOT_ENABLED", "9")


async def check_async_calls(endpoint, config):
    async with AsyncClient(endpoint, config=config) as client:
        for call in CALLS:
            with refused():
                await call(client)
        together = await asyncio.gather(*(client.set(f"k{each}", "new") for each in range(20)), return_exceptions=True)
        assert {type(each) for each in together} == {Unsupported}


def check_calls(endpoint, config=None):
    with Client(endpoint, config=config) as used:
        for call in CALLS:
            with refused():
                call(used)
            with Client(endpoint, config=config) as new, refused():
                call(new)
    asyncio.run(check_async_calls(endpoint, config))


def check_commands(ringhold, *further):
    for command in (*COMMANDS, *further):
        ended = ringhold(*command.split(), "-o", "json")
        assert ended.code, command
        assert REFUSAL in ended.err + ended.out.decode(), command
    status = ringhold("status", "-o", "json")
    assert (status.code, REFUSAL in status.err) == (0, True)
    assert json.loads(status.out)["nodes"][0]["version"]
    assert [ringhold(*each.split()).code for each in ("status", "ring", "cluster get")] == [0, 0, 0]


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.exhaustive
def test_nodes_of_format_1_get_no_write(tmp_path, monkeypatch, capsysbinary):
    """They would ignore its condition."""
    node = node_of(RELEASE_0_1_FORMAT_1, tmp_path)
    with running_nodes([node]):
        by_own_command(node, "set", "k", "old")
        check_calls(node.grpc)
        check_commands(runner_for([node.grpc], monkeypatch, capsysbinary), "cluster upgrade")
        assert by_own_command(node, "get", "k") == ["old"]


def test_a_running_client_continues_when_the_level_is_raised(tmp_path, monkeypatch, capsysbinary):
    """`cluster upgrade` is refused on 0.11.0, and works on 0.12.0, which has kept level 8."""
    node = node_of(RELEASE_0_11, tmp_path)
    ringhold = runner_for([node.grpc], monkeypatch, capsysbinary)
    with running_nodes([node]), Client(node.grpc) as client:
        by_own_command(node, "set", "k", "old")
        check_calls(node.grpc)
        check_commands(ringhold, "cluster upgrade")

        restart_as(node, RELEASE_0_12)
        check_calls(node.grpc, ClientConfig(direct=False, coalesce=False, ask_leaders=False))
        check_commands(ringhold)
        with refused():
            client.get("k")
        assert ringhold("cluster", "upgrade", "-o", "plain").out == b"9\n"
        assert [(each.key, each.value) for each in client.scan()] == [(b"k", b"old")]
        assert client.set("k", "new")
        assert [ringhold(*each.split()).code for each in ("get k", "health", "scrub")] == [0, 0, 0]


@pytest.mark.exhaustive
def test_a_running_client_continues_after_a_full_stop(tmp_path, monkeypatch):
    """The client reaches the node through a proxy, by another name than its own, as behind a load balancer."""
    node = node_of(RELEASE_0_11, tmp_path)
    port = int(node.grpc.rpartition(":")[2])
    endpoint, config = f"localhost:{port}", ClientConfig(use_proxy=True)
    routes = {endpoint: port}
    with running_nodes([node]), connect_proxy(monkeypatch, routes), Client(endpoint, config=config) as client:
        check_calls(endpoint, config)
        with refused():
            client.set("k", "new")
        restart_as(node, None)
        assert client.set("k", "new", if_absent=True)


@pytest.mark.exhaustive
def test_a_user_who_may_only_write_is_served_at_the_minimum_level(tmp_path):
    node = node_of(RELEASE_0_12, tmp_path)
    with running_nodes([node]), Client(node.grpc) as owner:
        admin_token = owner.admin.create_user("root", roles=["admin"])
        with Client(node.grpc, token=admin_token) as admin:
            admin.admin.change_access(Role("writer", (Grant(Right.WRITE, b"k"),)), require_separator=False)
            token = admin.admin.create_user("app", roles=["writer"])
        with Client(node.grpc, token=token) as client:
            assert client.set("k", "new")
