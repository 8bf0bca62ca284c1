"""The requests of clients, for the gRPC methods that a node serves."""

from collections.abc import Mapping

from fuzz.choices import Choices
from fuzz.served_node import NO_USERS, USERS, served_node
from google.protobuf.message import Message
from support.virtual_time import virtual_time

from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import auth_pb2, cluster_pb2, kv_pb2

REQUESTS: Mapping[str, type[Message]] = {
    "ringhold.v1.KV/Get": kv_pb2.GetRequest,
    "ringhold.v1.KV/Set": kv_pb2.SetRequest,
    "ringhold.v1.KV/Delete": kv_pb2.DeleteRequest,
    "ringhold.v1.KV/Increment": kv_pb2.IncrementRequest,
    "ringhold.v1.KV/GetByIndex": kv_pb2.GetByIndexRequest,
    "ringhold.v1.KV/Scan": kv_pb2.ScanRequest,
    "ringhold.v1.KV/Batch": kv_pb2.BatchRequest,
    "ringhold.v1.KV/Resolve": kv_pb2.ResolveRequest,
    "ringhold.v1.Cluster/Explain": cluster_pb2.ExplainRequest,
    "ringhold.v1.Cluster/Change": cluster_pb2.ChangeRequest,
    "ringhold.v1.Auth/WhoAmI": auth_pb2.WhoAmIRequest,
    "ringhold.v1.Auth/ListAccess": auth_pb2.ListAccessRequest,
    "ringhold.v1.Auth/ChangeAccess": auth_pb2.ChangeAccessRequest,
    "api.DistributedStorageEngine/Get": engine_pb2.GetRequest,
    "api.DistributedStorageEngine/Set": engine_pb2.SetRequest,
    "api.DistributedStorageEngine/Delete": engine_pb2.DeleteRequest,
    "api.DistributedStorageEngine/GetByIndex": engine_pb2.GetByIndexRequest,
    "ringhold.v1.KV/Touch": kv_pb2.TouchRequest,
    "ringhold.v1.KV/Transact": kv_pb2.TransactRequest,
    "ringhold.v1.KV/DeleteRange": kv_pb2.DeleteRangeRequest,
    "ringhold.v1.KV/ListIndexes": kv_pb2.ListIndexesRequest,
    "ringhold.v1.KV/Patch": kv_pb2.PatchRequest,
}
METHODS = tuple(REQUESTS)


@virtual_time
async def check(data: bytes) -> None:
    """Each request has a response or an error of api/errors.py."""
    choices = Choices(data)
    async with served_node(choices.pick((NO_USERS, USERS))) as node:
        while choices.has_more:
            method, token = choices.pick(METHODS), choices.pick(("root", "u", "other"))
            encoded = choices.take(32) if choices.byte() % 16 == 15 else b""
            await node.call(method, encoded or choices.message(REQUESTS[method]).SerializeToString(), token)
            if node.errors:
                raise node.errors[0]
