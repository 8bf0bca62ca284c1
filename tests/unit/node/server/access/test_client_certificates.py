"""The user of a call, by the certificate of the client."""

from pathlib import Path
from typing import Any

import grpc
import pytest
from support.call_server import dispatcher_of
from support.grpc_servers import Context, add_service, add_tls_port, make_http2_server
from support.node_certificates import certificates, tls_of

from ringhold.api.errors import AccessDenied
from ringhold.node.server.access.authentication import Authentication
from ringhold.node.server.grpc.services import GrpcMethod
from ringhold.node.server.methods import KV, METHODS
from ringhold.ring.access import AccessRules, User

RULES = AccessRules().changed([User("alice", ("admin",)), User("n-1")])


async def test_the_user_of_a_call(tmp_path: Path) -> None:
    """A call has the user of its certificate, but only in the user's own cluster."""
    folder = certificates(tmp_path / "certs", "n-1", users=("alice",))

    async def who(cluster: bytes, context: Context) -> bytes:
        caller = await GrpcMethod(dispatcher_of({}), METHODS[f"{KV}/Get"]).admit(context)
        try:
            Authentication(cluster=cluster.decode()).identify(caller, RULES)
        except AccessDenied:
            return b"None"
        return caller.name.encode()

    server = make_http2_server()
    add_service(server, unary={"Who": who})
    port = add_tls_port(server, "127.0.0.1:0", tls_of(folder, "n-1"))
    await server.start()
    try:
        answers = {}
        for name in ("alice", "n-1"):
            files = [folder / "ca.crt", folder / f"{name}.key", folder / f"{name}.crt"]
            credentials = grpc.ssl_channel_credentials(*(path.read_bytes() for path in files))
            async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials) as channel:
                call: Any = channel.unary_unary("/test.Conformance/Who")
                answers[name] = [await call(cluster) for cluster in (b"ringhold", b"shop")]
        assert answers == {"alice": [b"alice", b"None"], "n-1": [b"None", b"None"]}
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            call = channel.unary_unary("/test.Conformance/Who")
            with pytest.raises(grpc.RpcError):
                await call(b"ringhold")
    finally:
        await server.stop(0)
