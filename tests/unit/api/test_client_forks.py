"""A client in a forked process: every method raises an error at once, and the process can exit."""

import subprocess
import sys
from collections.abc import Iterator

import pytest
from support.fake_server import FakeCluster, fake_cluster

PARENT = """
import asyncio, gc, inspect, os, sys, warnings
from ringhold import {kind}, DeleteUser, Get, RecommissionNode

warnings.simplefilter("ignore", DeprecationWarning)  # Python itself warns of forks beside threads
ARGUMENTS = {{
    "get": ["k"], "set": ["k", "v"], "delete": ["k"], "resolve": [], "batch": [[Get("k")]], "find": ["i"],
    "topology": [], "status": [], "change": [RecommissionNode("node")], "plan": [],
    "whoami": [], "list_access": [], "change_access": [DeleteUser("u")], "explain": ["k"],
    "set_replication_factor": [3], "scan": [], "count": [], "get_many": [["k"]],
    "touch": ["k", 1], "transact": [], "indexes": [], "delete_range": [], "rate_limiter": ["k", 1, 1],
}}
OPTIONS = {{"plan": {{"add": 1}}, "resolve": {{"request_id": b"id", "anchor": 1, "key": "k"}}}}
OPTIONS["delete_range"] = {{"prefix": "k"}}

async def settled(answer):
    return await answer if inspect.isawaitable(answer) else answer

async def make():
    client = {kind}({endpoints!r})
    await settled(client.set("k", "v", {{"i": "x"}}))
    return client

async def refused(client, matches):
    names = [name for name in dir(client) if not name.startswith("_") and name != "close"]
    assert len(names) > 15
    calls = [
        lambda name=name: getattr(client, name)(*ARGUMENTS.get(name, ["node"]), **OPTIONS.get(name, {{}}))
        for name in names
    ]
    calls.append(lambda: next(matches) if hasattr(matches, "__next__") else anext(matches))
    for call in calls:
        try:
            await settled(call())
        except RuntimeError as error:
            assert f"created by process {{parent}}" in str(error), error
        else:
            raise AssertionError("no error")
    assert f"created by process {{parent}}" in repr(client)
    await settled(client.close())

loop = asyncio.new_event_loop()
client = loop.run_until_complete(make())
matches = client.find("i")
parent = os.getpid()
child = os.fork()
if child == 0:
    asyncio.run(refused(client, matches))
    {end}
status = os.waitpid(child, 0)[1]
assert loop.run_until_complete(settled(client.get("k"))).value == b"v", "the client of the parent still works"
loop.run_until_complete(settled(client.close()))
loop.close()
sys.exit(os.waitstatus_to_exitcode(status))
"""

ENDS = {
    "the interpreter ends": "sys.exit(0)",
    "the client is freed": "del client, matches; gc.collect(); os._exit(0)",
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(1) as cluster:
        yield cluster


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("kind", ["Client", "AsyncClient"])
def test_a_forked_client_raises_errors_and_does_not_block_the_exit(cluster: FakeCluster, kind: str, end: str) -> None:
    """The error names the process that created the client."""
    program = PARENT.format(kind=kind, endpoints=cluster.endpoints, end=ENDS[end])
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert "Traceback" not in done.stderr
