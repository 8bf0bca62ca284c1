"""The replies of another node to the requests of a gateway."""

from contextlib import suppress

from fuzz.choices import Choices
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import Respond


class FaultyService:
    """Replaces the `PeerService` of a node."""

    def __init__(self, choices: Choices) -> None:
        self._choices = choices

    def serve(self, request: Request, respond: Respond) -> None:
        """Reply to the request, mostly with a body of the right kind."""
        kind = request.WhichOneof("body")
        reply = self._choices.message(Reply)
        if self._choices.byte() % 4 and kind in Reply.DESCRIPTOR.fields_by_name:
            getattr(reply, kind).SetInParent()
        respond(reply)


@virtual_time
async def check(data: bytes) -> None:  # noqa: C901 - one case for each method
    """The gateway answers with an error of api/errors.py, or with a response if the reply could be right."""
    choices = Choices(data)
    async with small_cluster("a", "b", is_checked=False) as cluster:
        key = cluster.key_at("b")
        cluster.nodes["b"].service = FaultyService(choices)  # type: ignore[assignment]
        gateway = cluster.nodes["a"].gateway
        changes = [kv_pb2.Operation(set=kv_pb2.SetRequest(key=key, value=b"v"))] * 2
        while choices.has_more:
            deadline = cluster.clock.now() + 1
            with suppress(RingholdError):
                match choices.byte() % 16:
                    case 0:
                        await gateway.get(kv_pb2.GetRequest(key=key), deadline)
                    case 1:
                        await gateway.mutate(kv_pb2.SetRequest(key=key, value=b"v"), deadline)
                    case 2:
                        await gateway.batch(kv_pb2.BatchRequest(operations=changes), deadline)
                    case 3:
                        stale = kv_pb2.CONSISTENCY_STALE
                        await gateway.get(kv_pb2.GetRequest(key=key, consistency=stale), deadline)
                    case 4:
                        await gateway.resolve(kv_pb2.ResolveRequest(key=key, request_id=b"r", anchor=1), deadline)
                    case 5:
                        await gateway.scan(kv_pb2.ScanRequest(prefix=b"", keys_only=choices.byte() % 2 == 1), deadline)
                    case 6:
                        await gateway.scan(kv_pb2.ScanRequest(prefix=b"", count_only=True), deadline)
                    case 8:
                        reads = [kv_pb2.Operation(get=kv_pb2.GetRequest(key=key))]
                        await gateway.transact(kv_pb2.TransactRequest(then=changes, otherwise=reads), deadline)
                    case 9:
                        await gateway.mutate(kv_pb2.SetRequest(key=key, return_previous=True), deadline)
                    case 10:
                        await gateway.list_indexes(kv_pb2.ListIndexesRequest(), deadline)
                    case _:
                        query = kv_pb2.GetByIndexRequest(index="i", equals=b"", with_records=choices.byte() % 2 == 1)
                        await gateway.get_by_index(query, deadline)
