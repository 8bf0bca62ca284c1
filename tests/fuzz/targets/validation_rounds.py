"""Both rounds that validate queries across shards, with altered read tokens and a faulty node."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.transaction_peers import FaultyService, send
from support.small_cluster import PARTITIONS, SmallCluster, small_cluster
from support.transacting import transact
from support.virtual_time import virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    ConfirmRequest,
    ObserveReply,
    ObserveRequest,
    Reply,
    Request,
)
from ringhold.api.proto.ringhold.v1.kv_pb2 import ReadRanges
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.core.wire.read_tokens import decode_read_token, encode_read_token


class FaultyObserver(FaultyService):
    def _altered(self, reply: Reply) -> Reply:
        if reply.WhichOneof("body") in ("observe", "confirm") and self._choices.byte() % 4 == 1:
            reply.observe.MergeFrom(self._choices.message(ObserveReply))
        return reply


async def call(cluster: SmallCluster, choices: Choices) -> None:
    """One request to node "a", of a client or of the faulty node. Raises RingholdError."""
    node, key = cluster.nodes["a"], cluster.key_at(choices.pick("ab"), 0)
    query = QueryRequest(criteria={"allow_scan": True}, with_read_token=True)
    read = decode_read_token((await node.gateway.query(query, cluster.deadline)).read_token)
    if choices.byte() % 2:
        read.MergeFrom(choices.message(ReadRanges))
    if choices.byte() % 4 == 1:
        read.edges[:] = [choices.octets() for _ in range(choices.pick((0, 2, 4)))]
    token = encode_read_token(read)
    match choices.byte() % 4:
        case 0 | 1:
            when = [{"read_token": token}, {"key": key, "condition": {"absent": True}}][: choices.pick((1, 2))]
            branches = [(), [{"set": {"key": key}}], [{"get": {"key": key}}]]
            await transact(
                cluster, within_s=0.3, when=when, then=choices.pick(branches), otherwise=choices.pick(branches)
            )
        case 2:
            request = ObserveRequest(groups=range(PARTITIONS + 2), read_tokens=[token])
            request.MergeFrom(choices.message(ObserveRequest))
            node.service.serve(Request(observe=request), send)
        case _:
            node.service.serve(Request(confirm=choices.message(ConfirmRequest)), send)


@virtual_time
async def check(data: bytes) -> None:
    """Each call ends with a response or an error of api/errors.py. The small cluster fails for any other error."""
    choices = Choices(data)
    async with small_cluster("a", "b", is_checked=False) as cluster:
        cluster.nodes["b"].service = FaultyObserver(cluster.nodes["b"].service, choices)
        for _ in range(6):
            with suppress(RingholdError):
                if choices.has_more:
                    await call(cluster, choices)
        await cluster.clock.sleep(0.1)  # the faulty node's last request is served
