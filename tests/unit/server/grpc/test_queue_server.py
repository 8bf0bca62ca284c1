"""What the completion queue's server does beyond grpc.aio, and the uses of the core that would end the process."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import grpc
import pytest
from support.grpc_servers import Context, echo, serving

from ringhold.node.runtime.library_logs import classify
from ringhold.node.server.grpc.queue_server import CompletionQueueServer
from ringhold.node.server.grpc.standard_services import add_standard_services

ROOT = Path(__file__).resolve().parents[4]


async def test_metadata_that_cannot_be_sent() -> None:
    """The caller gets an error that says so. The core would send no status, or a wrong one."""
    metadata: tuple[tuple[str, object], ...] = (
        ("Upper", "x"),
        ("", "x"),
        ("x y", "z"),
        (":path", "x"),
        ("x", "two\nlines"),
        ("x", "é"),
        ("x", b"bytes"),
        ("x-bin", "text"),
    )

    async def send(request: bytes, context: Context) -> bytes:
        context.set_trailing_metadata((metadata[int(request)],))  # type: ignore[arg-type]
        return b""

    async def send_initial(request: bytes, context: Context) -> bytes:
        await context.send_initial_metadata((metadata[int(request)],))  # type: ignore[arg-type]
        return b""

    async with serving(CompletionQueueServer, unary={"Send": send, "SendInitial": send_initial}) as served:
        for method in ("Send", "SendInitial"):
            for number in range(len(metadata)):
                with pytest.raises(grpc.aio.AioRpcError) as caught:
                    await served.unary(method)(b"%d" % number, timeout=10)
                assert caught.value.code() is grpc.StatusCode.UNKNOWN
                assert "no valid metadata" in str(caught.value.details())


async def test_request_that_cannot_be_parsed(caplog: pytest.LogCaptureFixture) -> None:
    """The caller gets an error. The log has one line without a traceback, because another machine is the cause."""
    server = CompletionQueueServer((("grpc.so_reuseport", 0),))
    await add_standard_services(server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
        with pytest.raises(grpc.aio.AioRpcError, match="DecodeError"):
            await check(b"\xff\xff", timeout=10)
    await server.stop(0)
    (record,) = (record for record in caplog.records if record.name.startswith("grpc"))
    event = classify(record)
    assert event is not None
    assert event.name == "request_malformed"


async def test_response_of_a_wrong_type() -> None:
    """The caller gets an error."""

    async def forget(_: bytes, __: Context) -> None:
        """Returns no response."""

    async with serving(CompletionQueueServer, unary={"Forget": forget}) as served:
        with pytest.raises(grpc.aio.AioRpcError, match="must be bytes"):
            await served.unary("Forget")(b"", timeout=10)


async def test_call_without_its_request() -> None:
    """It is refused. In grpc.aio it would wait for its deadline."""
    async with serving(CompletionQueueServer, unary={"Echo": echo}) as served:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await served.stream_unary("Echo")(iter(()), timeout=10)
        assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_what_the_context_does_not_offer() -> None:
    """A handler that relies on it fails, instead of being ignored."""

    async def rely(_: bytes, context: Any) -> bytes:
        with pytest.raises(grpc.aio.UsageError, match="compress"):
            context.set_compression(grpc.Compression.Gzip)
        return b"both"

    async with serving(CompletionQueueServer, unary={"Rely": rely}) as served:
        assert await served.unary("Rely")(b"") == b"both"


PROGRAM = """
import asyncio, grpc
from ringhold.node.server.grpc.completion_queue import CallEnded, CompletionQueue
from ringhold.node.server.grpc.completion_queue import receive_close, send_metadata, send_status
from ringhold.node.server.grpc.queue_poller import ignore

queue = CompletionQueue((("grpc.so_reuseport", 0),))
port = queue.add_port("127.0.0.1:0")
queue.start()
queue.request_call(ignore)
channel = grpc.insecure_channel(f"127.0.0.1:{port}")
waiting = channel.unary_unary("/a/b").future(b"", timeout=60)
call = queue.wait().call

def end_call():
    status = send_status(grpc.StatusCode.OK, "", ())
    queue.start_batch(call, (send_metadata(()), status, receive_close()), ignore)
    queue.stop(ignore)
    queue.wait(), queue.wait()
    queue.close()

def expect(error, use):
    try:
        use()
    except error:
        print("refused")
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "use",
    [
        "end_call(); expect(CallEnded, lambda: queue.start_batch(call, (receive_close(),), ignore))",
        "end_call(); expect(AssertionError, lambda: queue.add_port('127.0.0.1:0'))",
        "queue.start_batch(call, (receive_close(),), ignore); queue.stop(ignore); expect(AssertionError, queue.close)",
    ],
    ids=["operation after the end", "port after the end", "end with an open call"],
)
def test_uses_that_would_end_the_process(use: str) -> None:
    """The adapter refuses them. Without it the core aborts, has a segmentation fault, or never returns."""
    program = f"{PROGRAM}\n{use}\nimport os; os._exit(0 if print(end='', flush=True) is None else 1)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (0, "refused\n"), done.stderr


FAILING_THREAD = """
import asyncio
from ringhold.node.runtime.event_loop import NodeEventLoop
from ringhold.node.server.grpc.completion_queue import CompletionQueue
from ringhold.node.server.grpc.queue_server import CompletionQueueServer

def fail(queue):
    raise ValueError("an event that cannot be read")

CompletionQueue.wait = fail

async def main():
    server = CompletionQueueServer()
    await server.start()
    keep_turning()
    await asyncio.Event().wait()

def keep_turning():  # like the timers of a node
    asyncio.get_running_loop().call_later(0.01, keep_turning)

with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
    runner.run(main())
"""


@pytest.mark.long
def test_failure_of_the_thread_ends_the_process() -> None:
    """Otherwise the node would run, but answer no gRPC call."""
    command = [sys.executable, "-c", FAILING_THREAD]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1
    assert "an event that cannot be read" in done.stderr
    assert "the thread that waits for gRPC calls has failed" in done.stderr


ENDING = """
import asyncio, grpc
from support.grpc_servers import add_service
from ringhold.node.runtime.event_loop import NodeEventLoop
from ringhold.node.server.grpc.queue_server import CompletionQueueServer

async def wait(request, context):
    await asyncio.Event().wait()

async def echo(request, context):
    return request

async def main(waiting):
    server = CompletionQueueServer((("grpc.so_reuseport", 0),))
    add_service(server, unary={"Wait": wait, "Echo": echo})
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}")
    calls = [channel.unary_unary("/test.Conformance/Wait")(b"") for _ in range(waiting)]
    assert await channel.unary_unary("/test.Conformance/Echo")(b"x") == b"x"
    print("served", flush=True)
"""


@pytest.mark.long
@pytest.mark.parametrize("loop", ["NodeEventLoop", "None"])
@pytest.mark.parametrize("waiting", [0, 3])
def test_process_that_ends_without_a_stop(waiting: int, loop: str) -> None:
    """It ends normally, also with calls in progress: a node does so when its stop takes too long."""
    program = f"{ENDING}\nwith asyncio.Runner(loop_factory={loop}) as runner: runner.run(main({waiting}))"
    path = os.pathsep.join((str(ROOT / "tests"), *sys.path))
    done = subprocess.run(
        [sys.executable, "-c", program],
        env={**os.environ, "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, "served\n"), done.stderr
