"""Encodes the requests that the load generators send, for keys whose leaders are known."""

import json
from collections.abc import Mapping, Sequence

from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2
from ringhold.ring.hashing import partition_of

VALUE = bytes(range(100))
INDEX = "colour"
INDEX_VALUE = b"red"
DOCUMENT_PREFIX = b"doc/"
DOCUMENT_FILTER = {"state": "open"}
DOCUMENT = json.dumps(DOCUMENT_FILTER | {"note": "n" * 71}).encode()
"""A JSON value of 100 bytes, for queries on a declared index."""


def key_of(number: int) -> bytes:
    """A key of 16 bytes.

    >>> key_of(7)
    b'key-000000000007'
    """
    return b"key-%012d" % number


def leaders_of(topology: cluster_pb2.TopologyResponse) -> list[int | None]:
    """For each partition the position of its leader's node, or None if the leader is unknown."""
    return [partition.leader if partition.HasField("leader") else None for partition in topology.partitions]


def leader_of(topology: cluster_pb2.TopologyResponse, key: bytes) -> int | None:
    """The position of the node that leads the key's partition, or None if the leader is unknown."""
    leaders = leaders_of(topology)
    return leaders[partition_of(key, len(leaders))]


def keys_by_leader(topology: cluster_pb2.TopologyResponse, per_node: int, first: int = 0) -> list[list[bytes]]:
    """For each node `per_node` keys whose partitions it leads, each key in another partition.

    Nodes are in the topology's order. The search starts at key number `first`.

    Raises ValueError if a node leads fewer partitions, or if a partition's leader is unknown.
    """
    leaders = leaders_of(topology)
    if None in leaders or any(leaders.count(node) < per_node for node in range(len(topology.nodes))):
        raise ValueError(f"not every node is known to lead {per_node} partitions: {leaders}")
    keys: list[list[bytes]] = [[] for _ in topology.nodes]
    used: set[int] = set()
    number = first
    while any(len(own) < per_node for own in keys):
        key = key_of(number)
        number += 1
        partition = partition_of(key, len(leaders))
        leader = leaders[partition]
        if leader is not None and partition not in used and len(keys[leader]) < per_node:
            used.add(partition)
            keys[leader].append(key)
    return keys


def get_request(key: bytes) -> kv_pb2.GetRequest:
    return kv_pb2.GetRequest(key=key)


def set_request(key: bytes, value: bytes = VALUE) -> kv_pb2.SetRequest:
    """Leave out the request_id: the gateway generates one, so that every repetition is a separate write."""
    return kv_pb2.SetRequest(key=key, value=value)


def batch_request(keys: Sequence[bytes], value: bytes = VALUE) -> kv_pb2.BatchRequest:
    return kv_pb2.BatchRequest(operations=[kv_pb2.Operation(set=set_request(key, value)) for key in keys])


def indexed_batch(keys: Sequence[bytes], value: bytes = INDEX_VALUE) -> kv_pb2.BatchRequest:
    """A batch whose records all match the query of `page_request` for this index value."""
    request = batch_request(keys)
    for operation in request.operations:
        operation.set.indexes.add(name=INDEX, value=value)
    return request


def check_no_failures(response: kv_pb2.BatchResponse) -> None:
    for result in response.results:
        if result.HasField("error"):
            raise RuntimeError(f"a record could not be imported: {result.error.message}")


def query_request(wanted: Mapping[str, str], prefix: bytes, limit: int) -> queries_pb2.QueryRequest:
    return queries_pb2.QueryRequest(criteria={"filter": json.dumps(wanted), "prefix": prefix}, limit=limit)


def path_of(method: str) -> str:
    """The gRPC path of Query or of a method of the service KV.

    >>> path_of("Get"), path_of("Query")
    ('/ringhold.v1.KV/Get', '/ringhold.v1.Queries/Query')
    """
    service = "Queries" if method == "Query" else "KV"
    return f"/ringhold.v1.{service}/{method}"


def page_request(limit: int, value: bytes = INDEX_VALUE) -> kv_pb2.GetByIndexRequest:
    return kv_pb2.GetByIndexRequest(index=INDEX, equals=value, limit=limit)
