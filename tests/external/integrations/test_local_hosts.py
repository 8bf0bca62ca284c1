"""`Client.local` in the real Flask, uvicorn, Django, Streamlit and Jupyter. Run by make integrations-test."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pytest
from jupyter_client.manager import KernelManager
from support.local_directories import nodes_of, wait_until_stopped
from support.nodes import wait_until
from support.ports import free_ports

from ringhold import Client
from ringhold.node.state.datadir.directory import read_identity

OPENING = """
import os
from ringhold import Client
client = Client.local("data", timeout=60)
"""

FLASK = f"""{OPENING}
from flask import Flask
app = Flask(__name__)
app.get("/")(lambda: "first %d" % client.increment("n"))
"""

ASGI = """
from contextlib import asynccontextmanager
from fastapi import FastAPI
from ringhold import AsyncClient
client = AsyncClient.local("data", timeout=60)

@asynccontextmanager
async def lifespan(app):
    await client.increment("started")
    yield
    await client.increment("stopped")

app = FastAPI(lifespan=lifespan)

@app.get("/")
async def started():
    return int((await client.get("started")).value)
"""

DJANGO_URLS = f"""{OPENING}
from django.http import HttpResponse
from django.urls import path
client.increment("processes")
urlpatterns = [path("", lambda request: HttpResponse(client.get("processes").value))]
"""

STREAMLIT = f"""{OPENING}
import streamlit
streamlit.text(client.increment("n"))
"""

RERUNS = """
import gc, os
from streamlit.testing.v1 import AppTest
app = AppTest.from_file(os.path.abspath("app.py"), default_timeout=120)
for _ in range(3):
    print(app.run().text[0].value)
    gc.collect()
"""


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """No test may leave its node behind."""
    monkeypatch.chdir(tmp_path)
    yield tmp_path / "data"
    wait_until_stopped(tmp_path / "data")


@contextmanager
def running(arguments: str) -> Iterator["subprocess.Popen[bytes]"]:
    with subprocess.Popen([sys.executable, *arguments.split()], stdin=subprocess.DEVNULL, process_group=0) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def python(*arguments: str) -> str:
    return subprocess.check_output([sys.executable, *arguments], text=True)


def page(port: int) -> str:
    """Empty while the server is down."""
    with suppress(OSError, HTTPException), closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/")
        with connection.getresponse() as response:
            assert response.status == 200, response.read()
            return response.read().decode()
    return ""


def test_flask_reloads_in_debug_mode(directory: Path) -> None:
    """The reloader and each of its children open the directory."""
    (port,) = free_ports(1)
    program = f"{FLASK}app.run(port={port}, debug=True)"
    Path("app.py").write_text(program)
    with running("app.py"):
        wait_until(lambda: page(port), "Flask serves")
        assert page(port) == "first 2"
        Path("app.py").write_text(program.replace("first", "second"))
        wait_until(lambda: page(port).startswith("second"), "Flask has reloaded")
    assert read_identity(directory).generation == 1


def test_uvicorn_workers_write_while_their_service_stops(directory: Path) -> None:
    """All processes get SIGTERM, as under systemd."""
    (port,) = free_ports(1)
    Path("app.py").write_text(ASGI)
    with running(f"-m uvicorn app:app --workers 2 --port {port}") as server:
        wait_until(lambda: page(port) == "2", "both workers serve")
        nodes_of(directory)[0].terminate()
        os.killpg(server.pid, signal.SIGTERM)
        server.wait()
    assert read_identity(directory).generation == 1
    with Client.local(directory, timeout=60) as client:
        assert client.get("stopped").value == b"2"


def test_django_migrates_beside_its_server(directory: Path) -> None:
    """Both commands import the module that opens the directory."""
    (port,) = free_ports(1)
    python("-m", "django", "startproject", "shop", ".")
    Path("shop/urls.py").write_text(DJANGO_URLS)
    with running(f"manage.py runserver {port}"):
        wait_until(lambda: page(port), "Django serves")
        before = int(page(port))
        python("manage.py", "migrate")
        assert int(page(port)) == before + 1
    assert read_identity(directory).generation == 1


def test_one_node_serves_all_reruns_of_streamlit(directory: Path) -> None:
    """Streamlit's own script runner gives each run new globals and a new thread."""
    Path("app.py").write_text(STREAMLIT)
    assert python("-c", RERUNS).split() == ["1", "2", "3"]
    assert read_identity(directory).generation == 1


@contextmanager
def notebook() -> Iterator[tuple[KernelManager, object]]:
    kernel = KernelManager()
    kernel.start_kernel()
    cells = kernel.client()
    try:
        cells.start_channels()
        cells.wait_for_ready(timeout=120)
        yield kernel, cells
    finally:
        cells.stop_channels()
        kernel.shutdown_kernel()


def test_notebooks_share_a_node_that_outlives_the_first_kernel(directory: Path) -> None:
    """Jupyter signals the kernel's whole process group, both to interrupt and to stop it."""

    def count(cells, expected: int) -> None:
        reply = cells.execute_interactive(f"{OPENING}assert client.increment('n') == {expected}", timeout=120)
        assert reply["content"]["status"] == "ok", reply["content"]

    with notebook() as (_, second):
        with notebook() as (kernel, first):
            count(first, 1)
            kernel.interrupt_kernel()
            count(second, 2)
            count(first, 3)
        count(second, 4)
    assert read_identity(directory).generation == 1
