"""Calls a node without users from its own machine and from another one. Run it in private namespaces."""

import subprocess
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from chaos.network import DEVICE, Network, ip
from support.interfaces import channel_over
from support.nodes import NodeProcess, running_nodes

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc


def rest_answer(host: str, command_prefix: Sequence[str] = ()) -> str:
    curl = ["curl", "-sS", f"http://{host}:50052/v1/kv/key"]
    return subprocess.check_output([*command_prefix, *curl], text=True)


def main(folder: str, listen_host: str, *hosts: str) -> None:
    other = Network().add_host("other")
    Path("/proc/sys/net/ipv4/ip_nonlocal_bind").write_text("1")
    ip("address", "add", "10.83.1.9/24", "dev", "to-other")  # local connections to it come from the primary address
    if "[fd83::1]" in hosts:
        Path("/proc/sys/net/ipv6/ip_nonlocal_bind").write_text("1")
        ip("address", "add", "fd83::1/64", "dev", "to-other", "nodad")
        ip("-n", other.name, "address", "add", "fd83::2/64", "dev", DEVICE, "nodad")
    arguments = f"""--insecure --bootstrap-expect 1 --partitions 1
        --advertise-grpc {hosts[0]}:50051 --advertise-http {hosts[0]}:50052"""
    node = NodeProcess("a", f"{listen_host}:50051", f"{listen_host}:50052", Path(folder, "a"), arguments.split())
    with running_nodes([node]):
        for host in hosts:
            for interface in ("grpc", "direct"):
                with channel_over(interface, replace(node, grpc=f"{host}:50051", http=f"{host}:50052")) as channel:
                    kv_pb2_grpc.KVStub(channel).Set(kv_pb2.SetRequest(key=b"key", value=b"value"), timeout=60)
            assert rest_answer(host) == "value"
            assert "NOT_LOCAL" in rest_answer(host, other.command_prefix)
        with Client(f"{hosts[-1]}:50051") as client:
            client.admin.create_user("root", roles=["admin"])
        assert "UNAUTHENTICATED" in rest_answer(hosts[-1])


if __name__ == "__main__":
    main(*sys.argv[1:])
