"""The kubelet's server, to which the API server passes `kubectl logs` and `kubectl exec`."""

import asyncio
import json
import ssl
from asyncio.subprocess import DEVNULL, PIPE

from aiohttp import web
from external.kubernetes.kubelet.container import Container
from external.kubernetes.kubelet.pod import Pod
from external.kubernetes.places import KUBELET_PORT, MACHINE_IP, SERVER_CERT_FILE, SERVER_KEY_FILE

PODS = web.AppKey("pods", dict)
STDIN, STDOUT, STDERR, RESULT, CLOSE = (bytes([number]) for number in (0, 1, 2, 3, 255))
"""The first byte of each message of the protocol v5.channel.k8s.io."""


async def serve(pods: dict[str, Pod]) -> None:
    application = web.Application()
    application[PODS] = pods
    application.router.add_get("/containerLogs/{namespace}/{pod}/{container}", send_log)
    application.router.add_route("*", "/exec/{namespace}/{pod}/{container}", execute)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(SERVER_CERT_FILE, SERVER_KEY_FILE)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, MACHINE_IP, KUBELET_PORT, ssl_context=tls).start()


def container_of(request: web.Request) -> Container:
    wanted = request.match_info
    for pod in reversed(request.app[PODS].values()):
        if (pod.sandbox.namespace, pod.sandbox.name) == (wanted["namespace"], wanted["pod"]):
            return pod.containers[wanted["container"]]
    raise web.HTTPNotFound


async def send_log(request: web.Request) -> web.StreamResponse:
    container = container_of(request)
    if "waiting" in container.state:
        raise web.HTTPBadRequest(text="the container is waiting to start")
    response = web.StreamResponse()
    await response.prepare(request)
    with container.log.open("rb") as log:
        log.seek(container.log_offset)
        while request.query.get("follow") == "true" and "running" in container.state:
            await response.write(log.read())
            await asyncio.sleep(0.5)
        await response.write_eof(log.read())
    return response


async def execute(request: web.Request) -> web.StreamResponse:
    container = container_of(request)
    if "running" not in container.state:
        raise web.HTTPBadRequest(text="the container is not running")
    socket = web.WebSocketResponse(protocols=["v5.channel.k8s.io"])
    await socket.prepare(request)
    stdin = PIPE if request.query.get("input") == "1" else DEVNULL
    process = await container.execute(request.query.getall("command"), stdin=stdin, stdout=PIPE, stderr=PIPE)

    async def receive() -> None:
        async for message in socket:
            if message.data == CLOSE + STDIN:
                process.stdin.close()
            elif message.data[:1] == STDIN:
                process.stdin.write(message.data[1:])

    async def send(channel: bytes, stream: asyncio.StreamReader) -> None:
        while chunk := await stream.read(32 * 1024):
            await socket.send_bytes(channel + chunk)

    receiving = asyncio.create_task(receive())
    await asyncio.gather(send(STDOUT, process.stdout), send(STDERR, process.stderr))
    result = {"status": "Success"}
    if code := await process.wait():
        causes = [{"reason": "ExitCode", "message": str(code)}]
        result = {"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": causes}}
    await socket.send_bytes(RESULT + json.dumps(result).encode())
    await socket.close()
    await receiving
    return socket
