"""Replies that no correct node sends. tests/fuzz has further ones."""

import pytest
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ProposeReply, ReadReply, Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import Respond


class FixedReply:
    """Replaces the `PeerService` of a node."""

    def __init__(self, reply: Reply) -> None:
        self._reply = reply

    def serve(self, _request: Request, respond: Respond) -> None:
        respond(self._reply)


def reply_always(cluster: SmallCluster, node_id: str, reply: Reply) -> None:
    cluster.nodes[node_id].service = FixedReply(reply)  # type: ignore[assignment]


@pytest.mark.parametrize("propose", [ProposeReply(), ProposeReply(outcomes=[b"?"], terms=[1], log_times_ms=[1])])
@virtual_time
async def test_an_invalid_outcome_concerns_only_its_own_operation(propose: ProposeReply) -> None:
    """The outcome of that operation is unknown. The others of the batch have theirs."""
    async with small_cluster("a", "b") as cluster:
        reply_always(cluster, "b", Reply(propose=propose))
        keys = (cluster.key_at("a"), cluster.key_at("b"))
        operations = [kv_pb2.Operation(set=kv_pb2.SetRequest(key=key)) for key in keys]
        answer = await cluster.nodes["a"].gateway.batch(kv_pb2.BatchRequest(operations=operations), cluster.deadline)
        assert [result.WhichOneof("kind") for result in answer.results] == ["set", "error"]
        assert answer.results[1].error.reason in {"IN_DOUBT", "UNKNOWN"}


@virtual_time
async def test_a_read_without_a_row_for_each_key_is_no_answer() -> None:
    """The gateway retries it until the deadline."""
    async with small_cluster("a", "b") as cluster:
        reply_always(cluster, "b", Reply(read=ReadReply()))
        with pytest.raises(Unavailable):
            await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=cluster.key_at("b")), cluster.deadline)
