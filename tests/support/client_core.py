"""Drives the client's core step by step against a topology of two nodes."""

import random
from typing import Any

from ringhold import Set
from ringhold.api.client._core.batch import BatchCall
from ringhold.api.client._core.calls import (
    AttemptFailed,
    Call,
    Finish,
    ResponseReceived,
    SendRequest,
    Sleep,
    SleepEnded,
)
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._core.split_batch import SplitBatch
from ringhold.api.errors import RingholdError, error_for
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.core.wire.status import to_operation_error
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import FEATURE_LEVEL

PARTITIONS = 4
ENDPOINTS = ("a:1", "b:1")


def topology(epoch: int = 1, log_time_ms: int = 7_000) -> cluster_pb2.TopologyResponse:
    """A topology of two nodes: a leads the even partitions, b the odd ones."""
    normal = cluster_pb2.NODE_STATE_NORMAL
    return cluster_pb2.TopologyResponse(
        cluster_id="c",
        feature_level=FEATURE_LEVEL,
        epoch=epoch,
        nodes=[cluster_pb2.Node(id=name, name=name, grpc_address=f"{name}:1", state=normal) for name in ("a", "b")],
        partitions=[
            cluster_pb2.Partition(replicas=[p % 2], leader=p % 2, leader_age_ms=0, log_time_ms=log_time_ms)
            for p in range(PARTITIONS)
        ],
    )


def new_core(config: ClientConfig | None = None) -> ClientCore:
    return ClientCore(endpoints=ENDPOINTS, timeout=10.0, config=config or ClientConfig(), rng=random.Random(7))


def core_with_topology(now: float = 0.0, log_time_ms: int = 7_000) -> ClientCore:
    """A core that has received the topology."""
    core = new_core()
    call = core.bulk_read(cluster_pb2.TopologyRequest(), None)
    assert isinstance(call.start(now), SendRequest)
    assert isinstance(call.handle(ResponseReceived(topology(log_time_ms=log_time_ms)), now), Finish)
    return core


def error(reason: str, **details: str) -> RingholdError:
    return error_for(reason, f"why {reason}", details)


def header(key: bytes, log_time_ms: int = 8_000, epoch: int = 1) -> kv_pb2.Header:
    return kv_pb2.Header(partition=partition_of(key, PARTITIONS), topology_epoch=epoch, log_time_ms=log_time_ms)


def key_led_by(address: str) -> bytes:
    return next(
        key
        for key in (b"k%d" % number for number in range(100))
        if ENDPOINTS[partition_of(key, PARTITIONS) % 2] == address
    )


def only_call(batch: SplitBatch) -> BatchCall:
    """The call of a batch that is sent whole."""
    (call,) = batch.calls
    return call


def next_send(call: Call[Any], effect: Any, now: float) -> SendRequest:
    """The next request that the call sends, after any pauses."""
    while isinstance(effect, Sleep):
        effect = call.handle(SleepEnded(), now)
    assert isinstance(effect, SendRequest), effect
    return effect


def next_attempt(call: Call[Any], effect: Any, now: float) -> SendRequest:
    """The next request that the call sends, after any pauses and after the answer to a request for the topology."""
    send = next_send(call, effect, now)
    if isinstance(send.request, cluster_pb2.TopologyRequest):
        send = next_send(call, call.handle(ResponseReceived(topology()), now), now)
    return send


def fail_attempts(call: Call[Any], effect: Any, reason: RingholdError, now: float = 0.0) -> tuple[list[Any], Any]:
    """Fail every attempt with `reason`. Returns the requests that were sent and the last effect."""
    sent = []
    while isinstance(effect, SendRequest | Sleep):
        if isinstance(effect, Sleep):
            now += effect.seconds
            effect = call.handle(SleepEnded(), now)
        else:
            sent.append(effect)
            now += min(effect.timeout_s, effect.silence_s)
            effect = call.handle(AttemptFailed(reason), now)
    return [send for send in sent if not isinstance(send.request, cluster_pb2.TopologyRequest)], effect


def batch_results(request: Any, failing: dict[bytes, RingholdError]) -> kv_pb2.BatchResponse:
    """The response to a batch: the operations on the keys in `failing` fail."""
    results = []
    for operation in request.operations:
        asked = getattr(operation, str(operation.WhichOneof("kind")))
        if asked.key in failing:
            results.append(kv_pb2.OperationResult(error=to_operation_error(failing[asked.key])))
        elif operation.HasField("get"):
            results.append(kv_pb2.OperationResult(get=kv_pb2.GetResponse(value=b"v", header=header(asked.key))))
        elif operation.HasField("set"):
            results.append(kv_pb2.OperationResult(set=kv_pb2.SetResponse(version=1, header=header(asked.key))))
        else:
            results.append(kv_pb2.OperationResult(delete=kv_pb2.DeleteResponse(version=1, header=header(asked.key))))
    return kv_pb2.BatchResponse(results=results)


def keys_of(request: Any) -> list[bytes]:
    return [getattr(op, str(op.WhichOneof("kind"))).key for op in request.operations]


def set_request(key: str | bytes, value: str | bytes, indexes: Any) -> kv_pb2.SetRequest:
    """The request that the client sends for a Set."""
    request = kv_pb2.SetRequest()
    Set(key, value, indexes)._fill(request)
    return request
