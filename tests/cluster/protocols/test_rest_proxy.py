"""The REST API of a real node behind nginx with the settings of the reference and gzip, and with `fetch` of Node.js."""

import json
import os
import shutil
import socket
import subprocess
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest
from support.nodes import node_processes, running_nodes, wait_until
from support.ports import free_ports
from support.skips import skip_without

from ringhold import Client

pytestmark = pytest.mark.long

NGINX = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
CONFIG = """
daemon off; master_process off; pid pid; events {{}}
http {{
    access_log off; gzip on; gzip_types application/json application/octet-stream;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    client_max_body_size 0; large_client_header_buffers 4 64k;
    server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://{node}; }} }}
}}
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_nodes(node_processes(tmp_path_factory.mktemp("node"), 1)) as (running,):
        yield running


@pytest.fixture
def client(node):
    with Client(node.grpc) as opened:
        yield opened


@pytest.fixture(scope="module")
def proxy(node, tmp_path_factory):
    """The port of nginx."""
    if NGINX is None:
        pytest.skip("needs nginx")
    folder, (port,) = tmp_path_factory.mktemp("nginx"), free_ports(1)
    (folder / "conf").write_text(CONFIG.format(port=port, node=node.http))

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([NGINX, "-p", folder, "-e", "log", "-c", "conf"]) as nginx:
        try:
            wait_until(is_listening, "nginx listens")
            yield port
        finally:
            nginx.kill()


@contextmanager
def asking(port, method, path, body=None, headers=None):
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, body, headers or {})
        with connection.getresponse() as answer:
            yield answer


def test_each_event_passes_at_once(proxy, client):
    """nginx does not buffer a watch."""
    with asking(proxy, "GET", "/v1/watch?key=watched") as events:
        assert events.readline().startswith(b"id: ")
        client.set("watched", "new")
        data = next(line for line in events if line.startswith(b"data: "))
    assert json.loads(data[6:])[0]["record"]["value"] == "new"


def test_the_longest_key_and_a_large_batch_pass(proxy, client):
    """With its default settings, nginx answers 414 and 413."""
    with asking(proxy, "PUT", "/v1/kv/" + "%C3%A4" * 2048, b"long") as answer:
        assert answer.status < 300
    assert client.get("ä" * 2048).value == b"long"
    operations = [{"op": "set", "key": f"large/{number}", "value": "x" * 600_000} for number in range(2)]
    body, headers = json.dumps({"operations": operations}), {"Content-Type": "application/json"}
    with asking(proxy, "POST", "/v1/batch", body, headers) as answer:
        assert answer.status == 200, answer.read()
    assert len(client.get("large/1").value) == 600_000


def test_an_etag_that_gzip_has_weakened_is_a_condition(proxy, client):
    """It matches its version, and no later one."""
    version = client.set("tagged", "x" * 2000)
    with asking(proxy, "GET", "/v1/kv/tagged", headers={"Accept-Encoding": "gzip"}) as answer:
        tag = answer.headers["ETag"]
    assert tag == f'W/"{version}"'
    for method, header, status in (("GET", "If-None-Match", 304), ("PUT", "If-Match", 200), ("PUT", "If-Match", 412)):
        with asking(proxy, method, "/v1/kv/tagged", headers={header: tag}) as answer:
            assert answer.status == status


def test_records_with_any_size_of_index_entries_pass(proxy, client):
    """The headers have all entries, or say that they are omitted. JSON always has all."""
    seen = set()
    for length in (*range(60, 90, 2), 1024):
        values = [f"{number:02}".ljust(length, "x") for number in range(32)]
        client.set("wide", "value", {"i": values}, ttl=3600)
        with asking(proxy, "GET", "/v1/kv/wide") as answer:
            assert (answer.status, answer.read()) == (200, b"value")
            entries = answer.headers.get_all("Ringhold-Index")
        assert entries in (["omitted"], [f"i={value}" for value in values])
        seen.add(len(entries))
        with asking(proxy, "GET", "/v1/kv/wide?output=json") as answer:
            assert json.load(answer)["indexes"] == {"i": values}
    assert seen == {1, 32}


def test_fetch_reads_a_record_with_the_largest_index_entries(node, client):
    """As headers, they would be six times its limit."""
    skip_without("node")
    client.set("widest", "value", {"i": [bytes([128 + number]) * 1024 for number in range(32)]})
    program = f"fetch('http://{node.http}/v1/kv/widest').then(answer => answer.text()).then(console.log)"
    assert subprocess.run(["node", "-e", program], capture_output=True, check=True).stdout == b"value\n"
