"""The requests and replies with which scrubs compare replicas, on a whole node."""

from fuzz.choices import Choices
from support.simulated_cluster import cluster, put
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DigestReply, DigestRequest, Request
from ringhold.node.requests.router.peer_service import in_task


@virtual_time
async def check(data: bytes) -> None:
    """Whatever is altered on the way, the scrub ends, leaves no observer behind and rebuilds nothing."""
    choices = Choices(data)
    async with cluster(2) as made:
        node, peer = made.node(0), made.node(1)

        async def serve_altered(request: Request):
            if choices.byte() % 4 == 1:
                request.digest.MergeFrom(choices.message(DigestRequest))
            reply = await peer.scrubber.comparison.serve(request)
            if choices.byte() % 2:
                reply.digest.MergeFrom(choices.message(DigestReply))
            return reply

        peer.peer_service.handlers["digest"] = in_task(serve_altered)
        await put(node, b"key")
        reports = [each async for each in node.scrubber.scrub(0)]
        assert reports[-1].is_done
        assert not node.replication.entry_observers or node.scrubber.comparison.differences
        assert not node.describe().unhealthy_replicas
        assert not made.failures
