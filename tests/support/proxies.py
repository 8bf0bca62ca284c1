"""Real proxies in front of the gRPC ports of nodes."""

import csv
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from .nodes import NodeProcess, wait_until
from .ports import free_ports
from .stock_clients import documented_nginx_config

NGINX_CONFIG = """
daemon off; master_process off; pid pid; events {{ worker_connections 1024; }}
http {{
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    {guide}
}}
"""
HAPROXY_CONFIG = """
global
    maxconn 200
    stats socket unix@stats
defaults
    mode http
    timeout connect 10s
    timeout client 60s
    timeout server 60s
listen ringhold
    bind 127.0.0.1:{port} proto h2
    balance roundrobin
    option httpchk /health/ready
{servers}
"""
"""The check has HAProxy's default method and version."""


def path_of(program: str) -> str:
    path = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin")
    assert path is not None, f"install {program}, for example with make grpc-tools"
    return path


def nginx_version() -> tuple[int, ...]:
    printed = subprocess.check_output([path_of("nginx"), "-v"], stderr=subprocess.STDOUT, text=True)
    return tuple(map(int, re.findall(r"\d+", printed)[:3]))


def without_tls(config: str) -> str:
    config = re.sub(r"^ *(grpc_)?ssl_.*\n", "", config, flags=re.MULTILINE)
    return config.replace(" ssl;", ";").replace("grpcs://", "grpc://")


@contextmanager
def running_proxy(command: Sequence[str], folder: Path, port: int) -> Iterator[str]:
    """Runs a proxy in `folder` during the block. Yields its address once it listens."""

    def is_listening() -> bool:
        assert process.poll() is None, f"{command[0]} has ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([path_of(command[0]), *command[1:]], cwd=folder) as process:
        try:
            wait_until(is_listening, f"{command[0]} listens")
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()


@contextmanager
def nginx(nodes: Sequence[str], folder: Path, certificates: Path | None = None) -> Iterator[str]:
    """Runs nginx with the guide's configuration in front of the nodes. Yields its address.

    `certificates` is a directory with the files that the guide names. Without it, neither side uses TLS.
    """
    (port,) = free_ports(1)
    servers_with_same_options = r"server 10\.0\.0\.1:50051(.*);\n(?: *server 10\.0\.0\.\d:50051\1;\n)+"
    upstream = "".join(rf"server {node}\1;\n" for node in nodes)
    guide = re.sub(servers_with_same_options, upstream, documented_nginx_config())
    guide = without_tls(guide) if certificates is None else guide.replace("/etc/nginx/certs", str(certificates))
    if nginx_version() < (1, 25, 1):
        guide = re.sub(r";\n *http2 on;", " http2;", guide)
    guide = guide.replace("listen 50051", f"listen 127.0.0.1:{port}")
    assert "50051" not in guide
    (folder / "conf").write_text(NGINX_CONFIG.format(guide=guide))
    with running_proxy(["nginx", "-p", str(folder), "-e", "log", "-c", "conf"], folder, port) as address:
        yield address


@contextmanager
def haproxy(nodes: Sequence[NodeProcess], folder: Path) -> Iterator[str]:
    """Runs HAProxy in front of the nodes, with health checks on their HTTP ports. Yields its address."""
    (port,) = free_ports(1)
    servers = "\n".join(
        f"    server {node.name} {node.grpc} proto h2 check port {node.http.rpartition(':')[2]} check-proto h1"
        for node in nodes
    )
    (folder / "conf").write_text(HAPROXY_CONFIG.format(port=port, servers=servers))
    with running_proxy(["haproxy", "-db", "-f", "conf"], folder, port) as address:
        yield address


def haproxy_checks(folder: Path) -> dict[str, str]:
    """The HTTP status of each node's last check by the HAProxy in `folder`; empty if there was no response."""
    with socket.socket(socket.AF_UNIX) as admin:
        admin.connect(str(folder / "stats"))
        admin.sendall(b"show stat -1 4 -1\n")  # only the servers
        with admin.makefile() as lines:
            return {row["svname"]: row["check_code"] for row in csv.DictReader(lines)}
