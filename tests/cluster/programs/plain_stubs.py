"""A client for support/stock_clients.py, with grpcio's generated stubs and the channel of examples/python."""

import os
import runpy
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc

from ringhold.api.proto.api import distributed_storage_engine_pb2 as store_pb2
from ringhold.api.proto.api.distributed_storage_engine_pb2_grpc import DistributedStorageEngineStub
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub

WORKERS_PER_SERVICE = 4
EXAMPLE = Path(__file__).resolve().parents[3] / "examples" / "python" / "channel.py"


def store_requests(key: bytes) -> dict[str, object]:
    return {
        "Set": store_pb2.SetRequest(key=key, value=key, index="load", index_value=key),
        "Get": store_pb2.GetRequest(key=key),
        "GetByIndex": store_pb2.GetByIndexRequest(index="load", value=key),
        "Delete": store_pb2.DeleteRequest(key=key),
    }


def kv_requests(key: bytes) -> dict[str, object]:
    entry = kv_pb2.IndexEntry(name="load", value=key)
    return {
        "Set": kv_pb2.SetRequest(key=key, value=key, indexes=[entry], request_id=new_id()),
        "Get": kv_pb2.GetRequest(key=key),
        "GetByIndex": kv_pb2.GetByIndexRequest(index="load", equals=key),
        "Delete": kv_pb2.DeleteRequest(key=key, request_id=new_id()),
    }


def new_id() -> bytes:
    return os.urandom(16).hex().encode()


def report(name: str, began: float, call: grpc.Call) -> None:
    message = " ".join((call.details() or "").split())
    os.write(1, f"{name} {int(began * 1000)} {call.code().value[0]} {message}\n".encode())


def burst(service: str, stub, requests, count: int) -> None:
    began = time.time()
    calls = [stub.Set.future(requests(new_id())["Set"], timeout=120) for _ in range(count)]
    for call in calls:
        report(f"{service}/Set", began, call)


def large_burst(store: DistributedStorageEngineStub, count: int, value_bytes: int) -> None:
    began, value = time.time(), os.urandom(value_bytes)
    calls = [store.Set.future(store_pb2.SetRequest(key=new_id(), value=value), timeout=60) for _ in range(count)]
    for call in calls:
        report("store/Set", began, call)


def work(service: str, stub, requests, pause_ms: int, ended: threading.Event) -> None:
    while not ended.wait(pause_ms / 1000):
        for method, request in requests(new_id()).items():
            began = time.time()
            try:
                _, call = getattr(stub, method).with_call(request, timeout=10)
            except grpc.RpcError as error:
                report(f"{service}/{method}", began, error)
                break
            report(f"{service}/{method}", began, call)


def answer(tag: str, call: grpc.Future) -> None:
    result = repr(call.details()) if call.exception() else call.result().SerializeToString().hex()
    os.write(1, f"{tag} {call.code().value[0]} {result}\n".encode())


def remote(store: DistributedStorageEngineStub) -> None:
    for line in sys.stdin:
        tag, method, serialized, *own_ids = line.split()
        request = getattr(store_pb2, f"{method}Request").FromString(bytes.fromhex(serialized))
        metadata = [("ringhold-request-id", each) for each in own_ids]
        getattr(store, method).future(request, timeout=10, metadata=metadata).add_done_callback(partial(answer, tag))


def open_channel(target: str, service_config: str) -> grpc.Channel:
    if not service_config:
        return runpy.run_path(str(EXAMPLE))["open_channel"](target)
    return grpc.insecure_channel(target, [("grpc.service_config", service_config), ("grpc.enable_http_proxy", 0)])


def main(endpoints: str, service_config: str, mode: str, number: str, value_bytes: str = "0") -> None:
    with open_channel(f"ipv4:{endpoints}", service_config) as channel:
        if mode == "remote":
            remote(DistributedStorageEngineStub(channel))
            return
        if mode == "large-burst":
            large_burst(DistributedStorageEngineStub(channel), int(number), int(value_bytes))
            return
        services = [
            ("store", DistributedStorageEngineStub(channel), store_requests),
            ("kv", KVStub(channel), kv_requests),
        ]
        if mode == "burst":
            for service in services:
                burst(*service, int(number))
            return
        ended = threading.Event()
        with ThreadPoolExecutor(len(services) * WORKERS_PER_SERVICE) as pool:
            workers = [pool.submit(work, *service, int(number), ended) for service in services * WORKERS_PER_SERVICE]
            sys.stdin.read()
            ended.set()
            for worker in workers:
                worker.result()


if __name__ == "__main__":
    main(*sys.argv[1:])
