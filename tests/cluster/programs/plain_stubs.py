"""A client for support/stock_clients.py, with grpcio's generated stubs and the channel of the guide."""

import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

from ringhold.api.proto.api import distributed_storage_engine_pb2 as store_pb2
from ringhold.api.proto.api.distributed_storage_engine_pb2_grpc import DistributedStorageEngineStub
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub

WORKERS_PER_SERVICE = 4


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


def main(channel_setup: str, endpoints: str, service_config: str, mode: str, number: str) -> None:
    guide = {}
    exec(channel_setup, guide)
    with guide["open_channel"](f"ipv4:{endpoints}", service_config) as channel:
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
