"""A program that tries the completion queue's server with the installed grpcio. It exits with 0 if that works.

It uses every function of completion_queue.py, and checks its effect at a client on loopback. grpc_choice.py runs it.
"""

import asyncio
import logging
import os
import sys
import threading
from collections.abc import AsyncIterator
from datetime import timedelta
from typing import Any

import grpc
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from ....api._internal.wire.channels import ChannelTls, open_async_channel
from ...runtime.event_loop import NodeEventLoop
from ...tls.creation import new_certificate
from ...tls.credentials import current_time
from .completion_queue import cancel_unread
from .queue_call import QueueCall
from .queue_server import ACCEPTED_AT_ONCE, CompletionQueueServer

HOST = "localhost"
URI = "ringhold://self-test"
METADATA = (("text", "t"), ("bytes-bin", b"\x00\xff"))
MESSAGE_BYTES_MAX = 1_000_000
DEADLINE_S = 600.0


class TrialService(grpc.GenericRpcHandler):
    """Handlers that keep the context of their call for the checks."""

    def __init__(self) -> None:
        self.calls: asyncio.Queue[QueueCall] = asyncio.Queue()
        self.ended: asyncio.Queue[QueueCall] = asyncio.Queue()

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        return {
            "/Trial/Echo": grpc.unary_unary_rpc_method_handler(self._echo),
            "/Trial/EchoAll": grpc.stream_stream_rpc_method_handler(self._echo_all),
            "/Trial/Refuse": grpc.unary_unary_rpc_method_handler(self._refuse),
            "/Trial/Wait": grpc.unary_unary_rpc_method_handler(self._wait),
        }.get(handler_call_details.method)

    async def _echo(self, request: bytes, context: QueueCall) -> bytes:
        return request

    async def _echo_all(self, requests: AsyncIterator[bytes], context: QueueCall) -> AsyncIterator[bytes]:
        async for request in requests:
            yield request

    async def _refuse(self, _: bytes, context: QueueCall) -> None:
        await context.send_initial_metadata(METADATA)
        await context.abort(grpc.StatusCode.NOT_FOUND, "refused", METADATA)

    async def _wait(self, _: bytes, context: QueueCall) -> None:
        context.add_done_callback(self.ended.put_nowait)
        self.calls.put_nowait(context)
        await asyncio.Event().wait()


def tls_credentials() -> tuple[grpc.ServerCredentials, ChannelTls]:
    """One certificate for the server, the client and their CA. It stays in memory: no folder may be writable."""
    key, now = ec.generate_private_key(ec.SECP256R1()), current_time()
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, HOST)])
    names = x509.SubjectAlternativeName([x509.DNSName(HOST), x509.UniformResourceIdentifier(URI)])
    builder = new_certificate(name, name, key, now, now + timedelta(hours=1)).add_extension(names, critical=False)
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return (
        grpc.ssl_server_credentials([(secret, certificate)], certificate, require_client_auth=True),
        ChannelTls(grpc.ssl_channel_credentials(certificate, secret, certificate), HOST),
    )


async def check_answers(channel: Any) -> None:
    messages = [b"", bytes(MESSAGE_BYTES_MAX), *(b"%d" % number for number in range(2 * ACCEPTED_AT_ONCE))]
    echo = channel.unary_unary("/Trial/Echo")
    assert await asyncio.gather(*map(echo, messages)) == messages, "unary calls get wrong answers"
    stream = channel.stream_stream("/Trial/EchoAll")(iter(messages))
    assert [message async for message in stream] == messages, "a stream gets wrong answers"
    assert await echo(bytes(MESSAGE_BYTES_MAX + 1)).code() is grpc.StatusCode.RESOURCE_EXHAUSTED, "options are ignored"
    unknown = channel.unary_unary("/Trial/Unknown")(b"")
    assert await unknown.code() is grpc.StatusCode.UNIMPLEMENTED, "an unknown method gets a wrong status"
    refused = channel.unary_unary("/Trial/Refuse")(b"")
    assert (await refused.code(), await refused.details()) == (grpc.StatusCode.NOT_FOUND, "refused"), "an error is lost"
    for metadata in (await refused.initial_metadata(), await refused.trailing_metadata()):
        assert set(METADATA) <= set(metadata), "the server's metadata are lost"


async def check_contexts(channel: Any, service: TrialService, *, uris: list[bytes]) -> None:
    """What handlers learn about a call, and its end by either side."""
    wait = channel.unary_unary("/Trial/Wait")
    call = wait(b"", metadata=METADATA, timeout=DEADLINE_S)
    context = await service.calls.get()
    assert set(METADATA) <= set(context.invocation_metadata()), "the client's metadata are lost"
    assert DEADLINE_S / 2 < context.time_remaining() < DEADLINE_S * 2, "a deadline is wrong"
    assert "127.0.0.1" in context.peer(), "the address of a client is wrong"
    assert list(context.auth_context().get("peer_uri", ())) == uris, "the certificate of a client is wrong"
    assert bool(context.peer_identities()) == bool(context.peer_identity_key()) == bool(uris), "an identity is wrong"
    call.cancel()
    assert (await service.ended.get()).cancelled(), "a handler does not notice that its client has gone"
    call = wait(b"")
    context = await service.calls.get()
    assert context.time_remaining() is None, "a call without a deadline has one"
    cancel_unread(context._event.call)  # noqa: SLF001 - the server does this only after a minute
    assert await call.code() is grpc.StatusCode.CANCELLED, "the server can't cancel a call"
    await service.ended.get()


async def check_server() -> None:
    service, (credentials, tls) = TrialService(), tls_credentials()
    server = CompletionQueueServer((("grpc.so_reuseport", 0), ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX)))
    server.add_generic_rpc_handlers([service])
    plain: Any = open_async_channel(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
    secure = open_async_channel(f"127.0.0.1:{server.add_secure_port('127.0.0.1:0', credentials)}", tls=tls)
    await server.start()
    async with plain, secure:
        for channel, uris in ((plain, []), (secure, [URI.encode()])):
            await check_answers(channel)
            await check_contexts(channel, service, uris=uris)
        call = plain.unary_unary("/Trial/Wait")(b"")
        await service.calls.get()
        await server.stop(0)
        assert await call.code() is not grpc.StatusCode.OK, "a call survives the end of the server"


class ExitOnException(logging.Handler):
    """Exceptions of callbacks and handlers are only logged, and the checks would wait for their calls forever."""

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            fail(record.exc_info[1])


def fail(error: BaseException | None) -> None:
    """Write the reason as one line, and exit without cleaning up, which may block."""
    os.write(1, f"{error!r}".replace("\n", " ").encode())
    os._exit(1)


if __name__ == "__main__":
    logging.getLogger().addHandler(ExitOnException())
    sys.excepthook = lambda _kind, error, _trace: fail(error)
    threading.excepthook = lambda raised: fail(raised.exc_value)
    NodeEventLoop().run_until_complete(check_server())
    os._exit(0)
