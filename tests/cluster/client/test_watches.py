"""Watches on real nodes: the stream for other languages, and the client's iterator through failures."""

import asyncio
import json
import re
import signal
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import grpc
import pytest
from support.nodes import NodeProcess, metrics_of, node_processes, run_ringhold, running_nodes, wait_until

from ringhold import AccessDenied, AsyncClient, Client, Delete, Grant, InvalidRequest, Right, Role, Set, Unavailable
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.core.wire.channels import open_channel
from ringhold.core.wire.status import from_rpc_error

pytestmark = pytest.mark.long


def test_a_stream_ends_with_its_right_or_its_node(tmp_path: Path) -> None:
    """Until then it reports changes and progress. Of the watches of a client, only the forbidden or oversized end."""
    with running_nodes(node_processes(tmp_path, 1)) as (node,):
        with Client(node.grpc) as first:
            root = first.admin.create_user("root", roles=["admin"])
        with Client(node.grpc, token=root) as admin, open_channel(node.grpc) as channel:
            kept = Grant(Right.WATCH, b"b"), Grant(Right.QUERY, b"i")
            admin.admin.change_access(Role("r", (Grant(Right.WATCH, b"a"), *kept)), require_separator=False)
            stub, request = kv_pb2_grpc.KVStub(channel), kv_pb2.WatchRequest(prefix=b"a")
            tokens = admin.admin.create_user("u", roles=["r"]), root
            streams = [stub.Watch(iter([request]), metadata=(("authorization", f"Bearer {each}"),)) for each in tokens]
            assert all(each.token for stream in streams for each in islice(stream, 2))
            admin.set("a1", "v")
            assert next(change for each in streams[0] for change in each.changes).key == b"a1"
            with Client(node.grpc, token=tokens[0]) as user:
                revoked, filtered = user.watch(prefix="a"), user.watch(index=("i", "x"))
                with pytest.raises(AccessDenied):
                    user.watch("c")
                huge = b"b" * 5 * 2**20
                for oversized, reason in (
                    ({"key": huge}, "KEY_TOO_LARGE"),
                    ({"index": ("i", huge)}, "INDEX_VALUE_TOO_LARGE"),
                    ({"prefix": "b", "token": huge}, "BAD_WATCH_TOKEN"),
                    ({"prefix": 2 * huge}, "MESSAGE_TOO_LARGE"),  # which the client's gRPC refuses to send
                    ({"prefix": "b", "token": 2 * huge}, "MESSAGE_TOO_LARGE"),
                ):
                    with pytest.raises(InvalidRequest) as refused:
                        user.watch(**oversized).poll()
                    assert refused.value.reason == reason
                admin.admin.change_access(Role("r", kept), require_separator=False)
                for key in ("a2", "b"):
                    admin.set(f"{key}{{tag}}", "v", {"i": "x"})
                with pytest.raises(AccessDenied):
                    next(revoked)
                assert next(filtered).key == b"b{tag}"
            with pytest.raises(grpc.RpcError) as denied:
                next(each for each in streams[0] if each.changes)
            assert node.terminate() == 0
            with pytest.raises(grpc.RpcError) as stopped:
                list(streams[1])
        assert [from_rpc_error(each.value).reason for each in (denied, stopped)] == ["PERMISSION_DENIED", "DRAINING"]
        assert "Traceback" not in node.output


@pytest.mark.exhaustive
async def test_watches_leave_a_node_that_hangs(three: Sequence[NodeProcess]) -> None:
    """Those of both clients."""

    def gateways() -> list[NodeProcess]:
        return [node for node in three if "\nringhold_watch_streams 0" not in metrics_of(node)]

    endpoints = [node.grpc for node in three]
    with Client(endpoints, timeout=60) as client:
        async with AsyncClient(endpoints, timeout=60) as other:
            for is_async in (False, True):
                await asyncio.to_thread(wait_until, lambda: not gateways(), "no stream is open")
                watch: Any = await (other.watch("k") if is_async else asyncio.to_thread(client.watch, "k"))
                gateway = next(iter(gateways()), three[0])  # on a busy machine the stream may be between two nodes
                gateway.signal(signal.SIGSTOP)
                try:
                    version = await other.set("k", "v")
                    change = await (anext(watch) if is_async else asyncio.to_thread(next, watch))
                finally:
                    gateway.signal(signal.SIGCONT)
                assert change.version == version
                watch.close()


def test_a_watch_survives_the_loss_of_all_processes(three: Sequence[NodeProcess]) -> None:
    """So does a token from the middle of a page. Only a watch with a timeout reports the outage."""
    with Client([node.grpc for node in three], timeout=30) as client:
        watch, keys = client.watch(), [b"%03d" % number for number in range(200)]
        client.batch([Set(key, "v") for key in keys[:100]])
        first = list(islice(watch, 7))
        impatient, resumed = client.watch(token=watch.token, timeout=0.1), client.watch(token=watch.token)
        three[0].kill()
        client.batch([Set(key, "v") for key in keys[100:]])
        for node in three[1:]:
            node.kill()
        with pytest.raises(Unavailable):
            next(impatient)
        for node in three:
            node.start()
        for each in (watch, resumed):
            assert sorted(change.key for change in (*first, *islice(each, 193))) == keys
            assert each.poll(0.2) is None


@pytest.mark.exhaustive
def test_watches_survive_a_deletion_that_is_larger_than_the_history(shared_one: NodeProcess) -> None:
    """That of the deleted keys, and that of another key of their partition."""
    keys = [b"{large}/%02d" % number for number in range(20)]
    with Client(shared_one.grpc, timeout=60) as client:
        for key in keys:
            client.set(key, bytes(2**20))
        with client.watch(prefix="{large}/") as own, client.watch("{large}last") as other:
            client.batch([Delete(key) for key in keys])
            client.set("{large}last", "v")
            assert [change.key for change in islice(own, len(keys))] == keys
            assert next(other).key == b"{large}last"


def test_the_settings_of_the_history_outlast_a_restart_and_its_reach_is_shown(tmp_path: Path) -> None:
    """By `cluster get`, `status` and the metrics."""
    with running_nodes(node_processes(tmp_path, 1)) as (node,):

        def command(*words: str) -> str:
            ended = run_ringhold(*words, "--endpoints", node.grpc)
            assert ended.returncode == 0, ended.stderr
            return ended.stdout

        command("cluster", "set", "history_s=7d", "history_bytes=2GiB")
        with Client(node.grpc) as client, client.watch("k") as watch:
            client.set("k", "v")
            assert next(watch).key == b"k"
        assert node.terminate() == 0
        node.start()
        wait_until(node.is_ready, "the node is ready")
        settings = json.loads(command("cluster", "get", "-o", "json"))
        assert [settings[name]["configured"] for name in ("history_s", "history_bytes")] == [604_800, 2**31]
        shown = command("status", "-o", "table")
        assert re.search(r"change history of 1 partition reaches back \d+s: 1.0 KiB", shown), shown
        metrics = dict(re.findall(r"^ringhold_history_(\w+) (.+)", metrics_of(node), re.MULTILINE))
        assert float(metrics["bytes"]) == 1_024
        assert 0 < float(metrics["reach_seconds"]) < 600
