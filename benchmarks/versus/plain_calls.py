"""Get, Set and GetByIndex from a plain gRPC client, which knows no leaders: their records, requests and runs."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

import grpc

from ringhold import Set
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.channels import open_channel

from ..harness import ghz
from ..harness.bodies import VALUE, key_of
from ..harness.errors import BenchmarkFailed, InvalidRun
from ..harness.figures import Run
from ..harness.report import Report
from ..harness.rounds import WARM_UP_S
from ..systems import etcd
from .contestants import ROOT, Contestant
from .drivers import TIMEOUT_S
from .program import LOAD_BATCH
from .records import FEW_MATCHES

RECORDS = 10_000
INDEX = "town"
"""Not the name of an index that the records of the Python client have."""
REPEATED = "Repeated in round"
PROTOS = {
    "api.DistributedStorageEngine": ROOT / "api/proto/api/distributed_storage_engine.proto",
    "ringhold.v1.KV": ROOT / "api/proto/ringhold/v1/kv.proto",
    etcd.SERVICE: ROOT / "benchmarks/systems/etcd.proto",
}


def city_of(number: int) -> bytes:
    """Each city has FEW_MATCHES consecutive records."""
    return b"city-%06d" % (number // FEW_MATCHES)


def value_of(number: int) -> bytes:
    """A JSON value with as many bytes as VALUE.

    >>> len(value_of(7)) == len(VALUE)
    True
    """
    return (b'{"city":"%s","note":"' % city_of(number)).ljust(len(VALUE) - 2, b"n") + b'"}'


def written_key_of(number: int) -> bytes:
    """Sets write other keys, so that the loaded records keep their index entries."""
    return b"set-%012d" % number


def entry_prefix_of(number: int) -> bytes:
    """etcd has no indexes, so each record has an empty key that begins with its city."""
    return b"city/%s/" % city_of(number)


def matches_of(number: int) -> list[bytes]:
    first = number - number % FEW_MATCHES
    return [key_of(each) for each in range(first, first + FEW_MATCHES)]


@dataclass(frozen=True, slots=True)
class Call:
    """A method, with the request for a record number and the strings that the response must contain."""

    service: str
    method: str
    request_of: Callable[[int], bytes]
    expected_of: Callable[[int], Sequence[bytes]]


def calls_of(service: str, methods: Sequence[str], *requests: Callable[[int], bytes]) -> dict[str, Call]:
    """The read, the write and the lookup of one service."""
    expectations = (lambda number: [value_of(number)], lambda _: [], matches_of)
    parts = zip(("get", "set", "index"), methods, requests, expectations, strict=True)
    return {name: Call(service, *rest) for name, *rest in parts}


ENGINE_CALLS = calls_of(
    "api.DistributedStorageEngine",
    ("Get", "Set", "GetByIndex"),
    lambda number: engine_pb2.GetRequest(key=key_of(number)).SerializeToString(),
    lambda number: engine_pb2.SetRequest(key=written_key_of(number), value=VALUE).SerializeToString(),
    lambda number: engine_pb2.GetByIndexRequest(index=INDEX, value=city_of(number)).SerializeToString(),
)
KV_CALLS = calls_of(
    "ringhold.v1.KV",
    ("Get", "Set", "GetByIndex"),
    lambda number: kv_pb2.GetRequest(key=key_of(number)).SerializeToString(),
    lambda number: kv_pb2.SetRequest(key=written_key_of(number), value=VALUE).SerializeToString(),
    lambda number: kv_pb2.GetByIndexRequest(index=INDEX, equals=city_of(number)).SerializeToString(),
)
ETCD_CALLS = calls_of(
    etcd.SERVICE,
    ("Range", "Put", "Range"),
    lambda number: etcd.range_request(key_of(number)),
    lambda number: etcd.put_request(written_key_of(number)),
    lambda number: etcd.prefix_request(entry_prefix_of(number)),
)


def batches(stored: int) -> list[range]:
    return [range(first, min(first + LOAD_BATCH, stored)) for first in range(0, stored, LOAD_BATCH)]


def load(contestant: Contestant, stored: int) -> None:
    """Write records with explicit index entries. Needs a turn."""
    if contestant.kind == "etcd":
        for numbers in batches(stored):
            records = [etcd.put_request(key_of(each), value_of(each)) for each in numbers]
            entries = [etcd.put_request(entry_prefix_of(each) + key_of(each), b"") for each in numbers]
            etcd.call_leader(contestant.servers, "Txn", [etcd.transaction_of([*records, *entries])])
        return
    with contestant.client() as client:
        for numbers in batches(stored):
            sets = [Set(key_of(each), value_of(each), indexes={INDEX: city_of(each)}) for each in numbers]
            client.batch(sets)


def load_declared(contestant: Contestant, stored: int) -> None:
    """Write the same records under a declared index. Needs a turn."""
    with contestant.client() as client:
        client.create_index(INDEX, prefix="key-", fields=["city"])
        for numbers in batches(stored):
            client.batch([Set(key_of(each), value_of(each)) for each in numbers])


class PlainCase:
    """Calls for random records, with `in_flight` of them at each of the first `gateways` servers.

    ghz checks the status of every call but no content, so the first run checks one response of each gateway.
    """

    def __init__(
        self,
        contestant: Contestant,
        call: Call,
        report: Report,
        *,
        stored: int,
        in_flight: int,
        gateways: int = 1,
        sends_ids: bool = False,
        system: str | None = None,
    ) -> None:
        """`system` is the name in the table, by default that of the contestant."""
        self.system = system or contestant.name
        self._contestant = contestant
        self._call = call
        self._report = report
        self._requests = [call.request_of(number) for number in range(stored)]
        self._in_flight = in_flight
        self._gateways = gateways
        self._sends_ids = sends_ids
        self._is_warm = False

    def run(self, number: int, seconds: float) -> Run:
        """Needs a turn. Raises BenchmarkFailed, InvalidRun."""
        try:
            if not self._is_warm:
                self._check_responses()
                self._send(number, WARM_UP_S)
                self._is_warm = True
            return self._send(number, seconds)
        except InvalidRun as error:  # the run is repeated, but the reader must learn that calls have failed
            title = f"{REPEATED} {number + 1}: {self._call.service}/{self._call.method}, {self.system}"
            self._report.facts[title] = str(error)
            raise

    def _addresses(self) -> Sequence[str]:
        return self._contestant.access.addresses[: self._gateways]

    def _check_responses(self) -> None:
        call, access, number = self._call, self._contestant.access, len(self._requests) - 1
        metadata = [("authorization", f"Bearer {access.token}")] if access.token else []
        for address in self._addresses():
            with channel_to(address, access.ca_file) as channel:
                method = channel.unary_unary(f"/{call.service}/{call.method}")
                try:
                    response = method(self._requests[number], timeout=TIMEOUT_S, metadata=metadata)
                except grpc.RpcError as error:
                    raise InvalidRun(f"a single call has failed: {error.details()}") from error
            if not all(each in response for each in call.expected_of(number)):
                raise BenchmarkFailed(f"wrong response of {self.system} to {call.method}: {response!r}")

    def _send(self, number: int, seconds: float) -> Run:
        call, access, servers = self._call, self._contestant.access, self._contestant.servers.servers
        requests = Random(number).sample(self._requests, len(self._requests))
        callers = [
            ghz.Caller(
                address=address,
                proto=PROTOS[call.service],
                method=f"{call.service}/{call.method}",
                requests=requests[position :: self._gateways],
                in_flight=self._in_flight,
                ca_file=access.ca_file,
                token=access.token,
                sends_ids=self._sends_ids,
            )
            for position, address in enumerate(self._addresses())
        ]
        return ghz.send(callers, seconds, servers)


def channel_to(address: str, ca_file: str | None) -> grpc.Channel:
    if ca_file is None:
        return open_channel(address)
    credentials = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
    return grpc.secure_channel(address, credentials, [("grpc.enable_http_proxy", 0)])
