"""The tokens of purges, and their requests and replies between nodes, on whole nodes."""

from contextlib import suppress

from fuzz.choices import Choices
from support.simulated_cluster import DEADLINE_S, cluster, put, value_of
from support.virtual_time import virtual_time

from ringhold.api.errors import Conflict, InvalidRequest
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import PurgeReply, PurgeRequest, Request
from ringhold.api.proto.ringhold.v1.cluster_pb2 import BeginPurgeRequest, ContinuePurgeRequest
from ringhold.node.requests.router.peer_service import in_task

ROUNDS = 10


@virtual_time
async def check(data: bytes) -> None:
    """Whatever is altered on the way, each round is answered, no node fails, and the record stays."""
    choices = Choices(data)
    async with cluster(2) as made:
        node, peer = made.node(0), made.node(1)

        async def serve_altered(request: Request):
            if choices.byte() % 4 == 1:
                request.purge.MergeFrom(choices.message(PurgeRequest))
            reply = await peer.purge_worker.serve(request)
            if choices.byte() % 4 == 1:
                reply.purge.MergeFrom(choices.message(PurgeReply))
            return reply

        await put(node, b"key")
        token = (await node.purges.begin(BeginPurgeRequest(), node._clock.now() + DEADLINE_S)).token
        peer.peer_service.handlers["purge"] = in_task(serve_altered)
        for _ in range(ROUNDS):
            sent = bytearray(token)
            if sent and choices.byte() % 4 == 1:
                sent[choices.byte() % len(sent)] = choices.byte()
            with suppress(Conflict, InvalidRequest):
                request = ContinuePurgeRequest(token=bytes(sent))
                token = (await node.purges.advance(request, node._clock.now() + DEADLINE_S)).token
        assert await value_of(node, b"key") == b"v"
        assert not made.failures
