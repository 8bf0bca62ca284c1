"""The service Indexes, and the requests of other nodes for catalogs and claims, on a whole node."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.index_commands import catalog
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import CatalogRequest, ClaimsRequest, Request
from ringhold.api.proto.ringhold.v1.indexes_pb2 import CreateIndexRequest, DropIndexRequest, ListDefinitionsRequest
from ringhold.node.gateway.routing.failures import PEER_ERRORS

CALLS_MAX = 6


@virtual_time
async def check(data: bytes) -> None:
    """Each call has a response or a known error, and the node keeps running."""
    choices = Choices(data)
    async with cluster(1) as made:
        node = made.node(0)
        await put(node, b"k", b'{"a": "x", "b": {}}')
        for _ in range(CALLS_MAX):
            if not choices.has_more:
                break
            name, deadline = choices.pick("ab"), node._clock.now() + 1
            with suppress(*PEER_ERRORS):
                match choices.byte() % 6:
                    case 0:
                        definition = {"name": name, "fields": [name]}
                        await node.indexes.create(CreateIndexRequest(definition=definition), deadline)
                    case 1:
                        await node.indexes.create(choices.message(CreateIndexRequest), deadline)
                    case 2:
                        await node.indexes.drop(DropIndexRequest(name=choices.text() or name), deadline)
                    case 3:
                        await node.indexes.list_definitions(ListDefinitionsRequest(), deadline)
                    case 4:
                        request = CatalogRequest(group=choices.byte() % 3, catalog=catalog(choices).SerializeToString())
                        await node.indexes.catalogs.serve(Request(catalog=request, timeout_ms=100))
                    case _ if name == "b":
                        node.claim_audit.lookup.serve(Request(claims=choices.message(ClaimsRequest)))
                    case _:
                        request = choices.message(CatalogRequest)
                        await node.indexes.catalogs.serve(Request(catalog=request, timeout_ms=100))
            await pass_time(0.05)
        assert not made.failures
