"""Clients that reach a node only through a tunnel or a load balancer, and clients that also reach the others (P6)."""

import asyncio
import logging
import subprocess
import sys
from dataclasses import replace

import pytest
from support.connect_proxy import connect_proxy
from support.interfaces import meet_leaders
from support.node_certificates import certificates
from support.nodes import node_processes, running_nodes
from support.relay import relay_to
from support.silent_ports import dropping_address

from ringhold import AsyncClient, Client, ClientConfig, Tls

pytestmark = pytest.mark.long

PATIENT = ClientConfig(attempt_timeout_s=600, bulk_attempt_timeout_s=600, connect_timeout_s=600)
"""A call that went to the silent address would wait there until its deadline, and fail."""

SCRIPT = """
import asyncio, os, sys
from ringhold import AsyncClient, Client, ClientConfig

endpoint, ending = sys.argv[1:]
config = ClientConfig(attempt_timeout_s=600, connect_timeout_s=600)

async def read():
    async with AsyncClient([endpoint], config=config) as client:
        print((await client.get("k")).value)

if ending == "async":
    asyncio.run(read())
    sys.exit()
client = Client([endpoint], config=config)
print(client.get("k").value, flush=True)
if ending == "close":
    client.close()
elif ending == "fork":
    if not (child := os.fork()):
        sys.exit(client.get("k").value != b"v")
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) or client.get("k").value != b"v")
"""


@pytest.fixture(scope="module")
def hidden(tmp_path_factory):
    """A node whose advertised address drops packets. The address at which it listens stands for a tunnel."""
    with dropping_address() as advertised:
        nodes = node_processes(
            tmp_path_factory.mktemp("hidden"), 1, ["--partitions", "4", "--advertise-grpc", advertised]
        )
        with running_nodes(nodes) as (node,):
            with Client([node.grpc], timeout=60) as client:
                client.set("k", "v", indexes={"colour": "red"})
            yield node


def test_no_call_of_a_new_client_goes_to_an_address_that_drops_packets(hidden):
    with Client([hidden.grpc], config=PATIENT) as client, client.watch("watched") as watch:
        assert client.get("k").value == client.get("k", consistency="stale").value == b"v"
        assert [each.key for each in client.find("colour", "red")] == [b"k"]
        assert [each.value for each in client.get_many(["k"] * 30)] == [b"v"] * 30
        client.set("watched", "new")
        assert next(iter(watch)).record.value == b"new"


async def test_no_call_of_a_new_async_client_goes_there_either(hidden):
    async with AsyncClient([hidden.grpc], config=PATIENT) as client:
        assert all(await asyncio.gather(*(client.set(f"a/{number}", "v") for number in range(50))))
        assert len([each async for each in client.scan(prefix="a/")]) == 50


@pytest.mark.parametrize("ending", ["close", "exit", "fork", "async"])
def test_a_process_ends_quietly_while_a_probe_is_waiting(hidden, ending):
    """The probe would wait for ten minutes."""
    options = ["-X", "dev", "-W", "ignore:This process:DeprecationWarning"]  # Python warns of any fork with gRPC
    command = [sys.executable, *options, "-c", SCRIPT, hidden.grpc, ending]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "b'v'\n", "")


def freeze_connections(balancer):
    """The present connections lead to a frozen node from now on, and new ones to a node that works."""
    frozen = balancer.source_ports()
    balancer.is_silent_from = frozen.__contains__


NO_KEEPALIVE = ClientConfig(keepalive_s=600, watch_silence_s_max=2)


async def test_clients_behind_a_load_balancer_leave_a_frozen_node(hidden):
    """They start with one connection, which gRPC shares among them, and an idle client keeps open."""
    async with relay_to(int(hidden.grpc.rpartition(":")[2])) as balancer:
        endpoints = [f"127.0.0.1:{balancer.port}"]
        with Client(endpoints, config=NO_KEEPALIVE) as idle, Client(endpoints, config=NO_KEEPALIVE) as blocking:
            async with AsyncClient(endpoints, config=NO_KEEPALIVE) as client:
                await asyncio.to_thread(idle.get, "k")
                for turn in range(3):
                    assert all(await asyncio.gather(asyncio.to_thread(blocking.set, "b", "v"), client.set("c", "v")))
                    if turn < 2:
                        freeze_connections(balancer)


async def test_watches_behind_a_load_balancer_leave_a_frozen_node(hidden):
    async with relay_to(int(hidden.grpc.rpartition(":")[2])) as balancer:
        endpoints = [f"127.0.0.1:{balancer.port}"]
        with Client(endpoints, config=NO_KEEPALIVE) as blocking, Client([hidden.grpc]) as writer:
            async with AsyncClient(endpoints, config=NO_KEEPALIVE) as client, await client.watch("w") as watch:
                with await asyncio.to_thread(blocking.watch, "w") as blocking_watch:
                    freeze_connections(balancer)
                    await asyncio.to_thread(writer.set, "w", "new")
                    async with asyncio.timeout(60):
                        changes = await asyncio.gather(anext(watch), asyncio.to_thread(next, blocking_watch))
    assert [change.record.value for change in changes] == [b"new", b"new"]


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_node_answers_a_probe_and_logs_nothing_of_it(tmp_path, caplog, has_tls):
    """The client then goes to the node's own address, although it was given another one."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "1"])
    tls = False
    if has_tls:
        node.certificates = certificates(tmp_path / "tls", node.name)
        tls = Tls(node.certificates / "ca.crt")
    caplog.set_level(logging.DEBUG, "ringhold.client")
    with running_nodes([node]):
        async with relay_to(int(node.grpc.rpartition(":")[2])) as tunnel:
            logged = node.output
            async with AsyncClient([f"127.0.0.1:{tunnel.port}"], tls=tls, config=PATIENT) as client:
                await meet_leaders(client)
                tunnel.is_silent = True
                assert await client.set("k", "v")
        new_lines = node.output.removeprefix(logged).splitlines()
    assert f"{node.grpc} has answered a probe" in caplog.messages
    assert [line for line in new_lines if "info" not in line.lower()] == []


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_client_with_a_proxy_probes_through_it(tmp_path, monkeypatch, caplog, has_tls):
    """Only the proxy knows the way to the node's own address."""
    caplog.set_level(logging.DEBUG, "ringhold.client")
    with dropping_address() as advertised:
        (node,) = node_processes(tmp_path, 1, ["--partitions", "1", "--advertise-grpc", advertised])
        tls = False
        if has_tls:
            node.certificates = certificates(tmp_path / "tls", node.name)
            tls = Tls(node.certificates / "ca.crt")
        port = int(node.grpc.rpartition(":")[2])
        with running_nodes([node]):
            async with relay_to(port) as tunnel:
                with connect_proxy(monkeypatch, {node.grpc: tunnel.port, advertised: port}):
                    async with AsyncClient([node.grpc], tls=tls, config=replace(PATIENT, use_proxy=True)) as client:
                        await meet_leaders(client)
                        tunnel.is_silent = True
                        assert await client.set("k", "v")
    assert f"{advertised} has answered a probe" in caplog.messages
