"""Measures etcd under the same conditions: three members, fsync on, the same load generator, keys and values.

The few requests are encoded here by hand. Names and numbers of the fields are those of `etcdserverpb` in etcd 3.4
(etcdserver/etcdserverpb/rpc.proto).
"""

import json
import shutil
import urllib.request
from collections.abc import Iterable, Sequence
from pathlib import Path

import grpc

from ringhold.core.wire.channels import open_channel

from ..harness.bodies import VALUE
from ..harness.errors import BenchmarkFailed
from .servers import HOST, NODES, WITHOUT_PROXIES, Server, Servers, free_ports

SERVICE = "etcdserverpb.KV"
REQUEST_TIMEOUT_S = 1.0
IMPORT_TIMEOUT_S = 30.0
LENGTH_DELIMITED = 2
"""The protobuf wire type of bytes and of embedded messages."""


def is_installed() -> bool:
    return shutil.which("etcd") is not None


def varint(number: int) -> bytes:
    """Encode a number as protobuf does: seven bits a byte, the lowest first.

    >>> varint(300)
    b'\\xac\\x02'
    """
    low, rest = number & 0x7F, number >> 7
    return bytes([low | 0x80]) + varint(rest) if rest else bytes([low])


def field(number: int, content: bytes) -> bytes:
    """Encode a field of bytes or an embedded message.

    >>> field(1, b"key")
    b'\\n\\x03key'
    """
    return varint(number << 3 | LENGTH_DELIMITED) + varint(len(content)) + content


def put_request(key: bytes, value: bytes = VALUE) -> bytes:
    """PutRequest: key = 1, value = 2."""
    return field(1, key) + field(2, value)


def range_request(key: bytes) -> bytes:
    """RangeRequest: key = 1; without `serializable` it is linearizable."""
    return field(1, key)


def prefix_request(prefix: bytes) -> bytes:
    """RangeRequest: key = 1, range_end = 2."""
    return field(1, prefix) + field(2, prefix + b"\xff")


def transaction_of(put_requests: Iterable[bytes]) -> bytes:
    """TxnRequest: success = 2, of RequestOp: request_put = 2. Without a comparison it always succeeds."""
    return b"".join(field(2, field(2, request)) for request in put_requests)


class EtcdServers(Servers):
    """A cluster of three members, new unless the folder has one."""

    def __init__(self, folder: Path, ports: Sequence[int] = (), options: Sequence[str] = ()) -> None:
        ports = ports or free_ports(2 * NODES)
        clients = [f"{HOST}:{port}" for port in ports[:NODES]]
        peers = [f"http://{HOST}:{port}" for port in ports[NODES:]]
        members = ",".join(f"etcd-{number}={peer}" for number, peer in enumerate(peers))
        super().__init__(
            folder,
            [
                (client, [*member_command(f"etcd-{number}", folder, f"http://{client}", peer, members), *options])
                for number, (client, peer) in enumerate(zip(clients, peers, strict=True))
            ],
        )

    def is_ready(self, server: Server) -> bool:
        """Whether the member reports that its cluster has a leader."""
        try:
            with WITHOUT_PROXIES.open(f"http://{server.address}/health", timeout=REQUEST_TIMEOUT_S) as answer:
                return bool(json.load(answer)["health"] == "true")
        except OSError:  # connection refused, or status 503
            return False

    def leader(self) -> str:
        """The address of the leader. Raises BenchmarkFailed if no member reports that it is the leader."""
        leading = [address for address in self.addresses if leads(address)]
        if not leading:
            raise BenchmarkFailed("no member of etcd reports that it is the leader")
        return leading[0]


def leads(address: str) -> bool:
    """Whether the member reports that it is the leader."""
    request = urllib.request.Request(f"http://{address}/v3/maintenance/status", data=b"{}")
    with WITHOUT_PROXIES.open(request, timeout=REQUEST_TIMEOUT_S) as answer:
        status = json.load(answer)
    return bool(status["leader"] == status["header"]["member_id"])


def member_command(name: str, folder: Path, client: str, peer: str, members: str) -> list[str]:
    flags = {
        "name": name,
        "data-dir": str(folder / name),
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": members,
        "initial-cluster-state": "new",
        "logger": "zap",
        "log-level": "warn",
    }
    return ["etcd", *(f"--{flag}={value}" for flag, value in flags.items())]


def call_leader(servers: EtcdServers, method: str, requests: Iterable[bytes]) -> None:
    """Send the requests one after the other. Raises grpc.RpcError."""
    with open_channel(servers.leader()) as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{SERVICE}/{method}")
        for request in requests:
            call(request, timeout=IMPORT_TIMEOUT_S)
