"""The service Usage on a whole node, and what other nodes send and answer for it."""

from contextlib import suppress

from fuzz.choices import Choices
from support.simulated_cluster import cluster, put, remove
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1 import peer_pb2
from ringhold.api.proto.ringhold.v1 import usage_pb2
from ringhold.node.requests.router.failures import PEER_ERRORS
from ringhold.node.state.statemachine.quotas import quota_error
from ringhold.node.state.statemachine.sizes import stored_size

CALLS_MAX = 6


@virtual_time
async def check(data: bytes) -> None:
    """Each call has a response or a known error, and the node keeps taking deletes."""
    choices = Choices(data)
    assert stored_size(1, data) >= -len(data) - 8  # a damaged row has some size
    quota_error(data.decode(errors="replace"), 1)
    async with cluster(1) as made:
        node = made.node(0)
        await put(node, b"a/b:c")
        for _ in range(CALLS_MAX):
            deadline = node._clock.now() + 1
            with suppress(*PEER_ERRORS):
                match choices.byte() % 6 if choices.has_more else None:
                    case 0:
                        await node.gateway.usage.count(choices.message(usage_pb2.CountUsageRequest), deadline)
                    case 1:
                        await node.quotas.change(choices.message(usage_pb2.ChangeQuotaRequest), deadline)
                    case 2:
                        request = choices.message(peer_pb2.UsageRequest)
                        if choices.byte() % 2:  # get past the first checks
                            request.scope = request.root + request.scope
                            request.groups[:] = [choices.byte() % 8 for _ in request.starts]
                        await node.leader_side.usage_pages.read(request)
                    case 3:
                        change = choices.message(peer_pb2.ChangeQuotaRequest)
                        await node.quotas.serve(peer_pb2.Request(change_quota=change))
                    case 4:
                        node.quota_sums._take(choices.message(peer_pb2.UsageCountersReply), deadline - 1)
                    case 5:
                        await put(node, choices.octets(), choices.octets())
            await node.quotas.list_quotas(usage_pb2.ListQuotasRequest(), deadline)
        await remove(node, b"a/b:c")
        assert not made.failures
