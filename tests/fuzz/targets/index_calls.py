"""The service Indexes, and the requests of other nodes for catalogs and claims, on a whole node."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.index_commands import catalog
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import CatalogRequest, ClaimsRequest, LookupRequest, Request
from ringhold.api.proto.ringhold.v1.indexes_pb2 import (
    CancelRebuildRequest,
    CreateIndexRequest,
    DropIndexRequest,
    ListDefinitionsRequest,
    RebuildIndexRequest,
)
from ringhold.node.node import RunningNode
from ringhold.node.requests.router.failures import PEER_ERRORS

CALLS_MAX = 6


async def rebuild_or_cancel(node: RunningNode, choices: Choices, name: str, deadline: float) -> None:
    match choices.byte() % 3:
        case 0:
            await node.indexes.rebuild(RebuildIndexRequest(name=name, fields=[choices.pick("ab")]), deadline)
        case 1:
            request = choices.message(RebuildIndexRequest)
            request.name = request.name or name
            await node.indexes.rebuild(request, deadline)
        case _:
            await node.indexes.cancel_rebuild(CancelRebuildRequest(name=choices.text() or name), deadline)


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
                match choices.byte() % 9:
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
                    case 6 | 7 | 8:
                        await rebuild_or_cancel(node, choices, name, deadline)
                    case _ if name == "b":
                        node.claim_audit.lookup.serve(Request(claims=choices.message(ClaimsRequest)))
                        lookup = Request(lookup=choices.message(LookupRequest), timeout_ms=100)
                        await node.requests.local_claims.serve(lookup)
                    case _:
                        request = choices.message(CatalogRequest)
                        await node.indexes.catalogs.serve(Request(catalog=request, timeout_ms=100))
            await pass_time(0.05)
        assert not made.failures
