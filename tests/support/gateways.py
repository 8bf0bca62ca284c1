"""Calls one gateway by plain gRPC. The product's client would send its requests to the leaders instead."""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import grpc
from simulation.checkers.history import History, Page, PageMatch, Query, Read

from ringhold import KeyNotFound, RingholdError, Tls
from ringhold.api.client._transport.tls import ClientTls
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc
from ringhold.core.wire.channels import open_channel
from ringhold.core.wire.status import from_rpc_error

TIMEOUT_S = 10.0
PAGE_LIMIT = 20


class GatewayClient:
    """Sends requests to one node. Its methods raise RingholdError."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._kv = kv_pb2_grpc.KVStub(channel)

    def read(self, key: bytes) -> Read:
        return self._read(kv_pb2.GetRequest(key=key))

    def read_stale(self, key: bytes) -> Read:
        """A stale read, which the gateway answers from its own replica if it has one."""
        return self._read(kv_pb2.GetRequest(key=key, consistency=kv_pb2.CONSISTENCY_STALE))

    def _read(self, request: kv_pb2.GetRequest) -> Read:
        key, invoked = request.key, time.monotonic()
        try:
            answer = self._kv.Get(request, timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            absent = from_rpc_error(error)
            if not isinstance(absent, KeyNotFound):
                raise absent from error
            return Read(key, None, 0, frozenset(), invoked, time.monotonic())
        entries = frozenset((entry.name, entry.value) for entry in answer.indexes)
        return Read(key, answer.value, answer.version, entries, invoked, time.monotonic())

    def query_all(self, index: str, limit: int) -> Page:
        """All entries of an index as one page. `limit` is the largest possible number of matches."""
        invoked = time.monotonic()
        found = tuple(
            PageMatch((match.index_value, match.key), match.record.value, match.record.version)
            for match in self._matches(index)
        )
        query = Query(index, None, None, False, limit, with_records=True)
        return Page(query, None, found, False, (), invoked, time.monotonic(), invoked)

    def _matches(self, index: str) -> Iterator[kv_pb2.Match]:
        request = kv_pb2.GetByIndexRequest(index=index, range=kv_pb2.Range(), limit=PAGE_LIMIT, with_records=True)
        while True:
            try:
                page = self._kv.GetByIndex(request, timeout=TIMEOUT_S)
            except grpc.RpcError as error:
                raise from_rpc_error(error) from error
            yield from page.matches
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token


@contextmanager
def gateway_client(address: str, certificates: Path | None = None) -> Iterator[GatewayClient]:
    """`certificates` is the folder with the certificates of a cluster with TLS."""
    tls = None if certificates is None else ClientTls.load(Tls(certificates / "ca.crt"))
    with open_channel(address, tls=tls.channel if tls else None) as channel:
        yield GatewayClient(channel)


def replicas_have(address: str, records: Mapping[bytes, bytes]) -> bool:
    """Whether this very node has applied the records. The product's client may ask any node for a stale read."""
    with gateway_client(address) as asked:
        return all(asked.read_stale(key).value == value for key, value in records.items())


def read_through_all_gateways(
    addresses: Sequence[str], history: History, keys: Sequence[bytes], index: str, limit: int
) -> None:
    """Read every key and the whole index through each gateway, and add the results to the history."""
    for address in addresses:
        with gateway_client(address) as asked:
            try:
                history.reads += [asked.read(key) for key in keys]
                history.pages.append(asked.query_all(index, limit))
            except RingholdError as error:
                raise AssertionError(f"the gateway {address} answers {error.reason}: {error}") from error
