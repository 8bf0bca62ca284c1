"""The health checks answer the requests that load balancers send when only the path is configured."""

import asyncio
import socket
from contextlib import closing

import pytest
from aiohttp import web
from support.direct import no_rest

from ringhold.node.server.http import add_health_route, health_check
from ringhold.node.server.http_connections import serving_http

REQUESTS = {
    "HAProxy": "OPTIONS {} HTTP/1.0\r\n",
    "HAProxy with a method": "GET {} HTTP/1.0\r\n",
    "nginx": "GET {} HTTP/1.0\r\nHost: upstream_name\r\nConnection: close\r\n",
    "Envoy": "GET {} HTTP/1.1\r\nhost: outbound|50052||store.example.com\r\nuser-agent: Envoy/HC\r\n",
    "AWS": "GET {} HTTP/1.1\r\nHost: 10.0.0.1:50052\r\nConnection: close\r\nAccept-Encoding: gzip, compressed\r\n",
    "Google Cloud": "GET {} HTTP/1.1\r\nHost: 203.0.113.1\r\n",
    "Azure Application Gateway": "GET {} HTTP/1.1\r\nHost: 127.0.0.1\r\n",
    "Azure Front Door": "HEAD {} HTTP/1.1\r\nHost: store.example.com\r\nUser-Agent: Edge Health Probe\r\n",
}


@pytest.mark.parametrize("sent", REQUESTS.values(), ids=REQUESTS)
@pytest.mark.parametrize(("reason", "status"), [("", b"200"), ("starting", b"503")])
async def test_the_status_tells_the_readiness(sent, reason, status):
    application = web.Application()
    add_health_route(application, "ready", health_check("ready", lambda: reason))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with serving_http(application, no_rest, [listener], None):
            reader, writer = await asyncio.open_connection(*listener.getsockname())
            with closing(writer):
                writer.write(f"{sent.format('/health/ready')}\r\n".encode())
                assert (await reader.readline()).split()[1] == status
