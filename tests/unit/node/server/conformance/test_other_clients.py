"""Clients on other libraries than grpcio: grpc-go, grpc-js and grpcurl."""

import asyncio
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

import grpc
import pytest
from support.grpc_servers import Context, MakeServer, echo, echo_all, serving
from support.skips import skip_without

from ringhold.node.server.grpc.standard_services import add_standard_services

CLIENTS = Path(__file__).with_name("clients")
GRPC_GO = "google.golang.org/grpc@v1.86.0"
GRPC_JS = "@grpc/grpc-js@1.14.7"
GRPCURL = "github.com/fullstorydev/grpcurl/cmd/grpcurl@v1.9.4"

EXPECTED = """\
echo: hello {ok}
large: 3000000 {ok}
metadata: sent [i] [t] {ok}
status: not here {failed}
unknown method: {unimplemented}
deadline: {deadline}
stream: 100 true
"""

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(900)]


async def wait(_: bytes, __: Context) -> bytes:
    await asyncio.Event().wait()
    return b""


async def exchange_metadata(_: bytes, context: Context) -> bytes:
    await context.send_initial_metadata((("x-initial", "i"),))
    context.set_trailing_metadata((("x-trailing", "t"),))
    return str(dict(context.invocation_metadata() or ())["x-text"]).encode()


async def refuse(_: bytes, context: Context) -> bytes:
    await context.abort(grpc.StatusCode.FAILED_PRECONDITION, "not here")


async def run(folder: Path, *command: str) -> str:
    """The output of a command that must succeed."""
    environment = {**os.environ, "GOBIN": str(folder)}
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, env=environment, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    output, errors = await process.communicate()
    assert process.returncode == 0, f"{command}\n{output.decode()}{errors.decode()}"
    return output.decode()


async def outputs(make_server: MakeServer, folder: Path, command: Sequence[str]) -> str:
    """What a client prints that gets the address of the server as its last argument."""
    unary = {"Echo": echo, "Wait": wait, "Metadata": exchange_metadata, "Refuse": refuse}
    async with serving(make_server, unary=unary, stream={"EchoAll": echo_all}) as served:
        return await run(folder, *command, served.address)


async def test_grpc_go(make_server: MakeServer, tmp_path: Path) -> None:
    """Messages, compression, metadata, errors, deadlines and streams."""
    skip_without("go")
    shutil.copy(CLIENTS / "main.go", tmp_path)
    await run(tmp_path, "go", "mod", "init", "client")
    await run(tmp_path, "go", "get", GRPC_GO)
    await run(tmp_path, "go", "build", "-o", "client", ".")
    names = {
        "ok": "OK",
        "failed": "FailedPrecondition",
        "unimplemented": "Unimplemented",
        "deadline": "DeadlineExceeded",
    }
    lines = (await outputs(make_server, tmp_path, ["./client"])).splitlines()
    assert lines.pop(2) == "compressed: 1000000 OK"
    assert lines == EXPECTED.format(**names).splitlines()


async def test_grpc_js(make_server: MakeServer, tmp_path: Path) -> None:
    """Messages, metadata, errors, deadlines and streams."""
    skip_without("node")
    shutil.copy(CLIENTS / "client.mjs", tmp_path)
    await run(tmp_path, "npm", "install", "--no-audit", "--no-fund", GRPC_JS)
    names = {
        "ok": "OK",
        "failed": "FAILED_PRECONDITION",
        "unimplemented": "UNIMPLEMENTED",
        "deadline": "DEADLINE_EXCEEDED",
    }
    assert await outputs(make_server, tmp_path, ["node", "client.mjs"]) == EXPECTED.format(**names)


async def test_grpcurl(make_server: MakeServer, tmp_path: Path) -> None:
    """It finds the services by reflection, and calls one of them."""
    skip_without("go")
    await run(tmp_path, "go", "install", GRPCURL)
    server = make_server((("grpc.so_reuseport", 0),))
    health = await add_standard_services(server)
    await health.set_ready(True)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    command = ("./grpcurl", "-plaintext")
    listed = await run(tmp_path, *command, address, "list")
    assert {"ringhold.v1.KV", "grpc.health.v1.Health"} <= set(listed.split())
    assert "rpc GetByIndex" in await run(tmp_path, *command, address, "describe", "ringhold.v1.KV")
    assert "SERVING" in await run(tmp_path, *command, address, "grpc.health.v1.Health/Check")
    await server.stop(0)
