"""Watches on real nodes: the stream for other languages, and the client's iterator through failures."""

from collections.abc import Sequence
from itertools import islice
from pathlib import Path

import grpc
import pytest
from support.nodes import NodeProcess, node_processes, running_nodes

from ringhold import Client, Grant, Right, Role, Set, Unavailable
from ringhold.api.channels import open_channel
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.api.status import from_rpc_error


@pytest.mark.parametrize("server", ["completion-queue", pytest.param("aio", marks=pytest.mark.long)])
def test_a_stream_ends_with_its_right_or_its_node(server: str, tmp_path: Path) -> None:
    """Until then it reports changes and progress."""
    with running_nodes(node_processes(tmp_path, 1, ["--grpc-server", server])) as (node,):
        with Client(node.grpc) as first:
            root = first.create_user("root", roles=["admin"])
        with Client(node.grpc, token=root) as admin, open_channel(node.grpc) as channel:
            admin.change_access(Role("r", (Grant(Right.WATCH, b"a"),)))
            stub, request = kv_pb2_grpc.KVStub(channel), kv_pb2.WatchRequest(request={"prefix": b"a", "wait_ms": 0})
            tokens = admin.create_user("u", roles=["r"]), root
            streams = [stub.Watch(request, metadata=(("authorization", f"Bearer {each}"),)) for each in tokens]
            assert all(each.response.token for stream in streams for each in islice(stream, 2))
            admin.set("a1", "v")
            assert next(change for each in streams[0] for change in each.response.changes).key == b"a1"
            admin.change_access(Role("r", ()))
            admin.set("a2", "v")
            with pytest.raises(grpc.RpcError) as denied:
                next(each for each in streams[0] if each.response.changes)
            assert node.terminate() == 0
            with pytest.raises(grpc.RpcError) as stopped:
                list(streams[1])
        assert [from_rpc_error(each.value).reason for each in (denied, stopped)] == ["PERMISSION_DENIED", "DRAINING"]
        assert "Traceback" not in node.output


@pytest.mark.long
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
