"""A proxy in front of a real node that loses the responses to Increments, after the node has sent them."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress

import grpc
from support.nodes import NodeProcess

from ringhold.api.proto.ringhold.v1.kv_pb2 import IncrementRequest


class LosingProxy(grpc.GenericRpcHandler):
    """It loses the first response. With `later_token`, it passes on all further calls with that token."""

    def __init__(self, node: grpc.Channel, later_token: str | None) -> None:
        self.address = ""
        self.lost: list[IncrementRequest] = []
        self._node = node
        self._later_token = later_token

    def service(self, call: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        if call.method == "/grpc.health.v1.Health/Watch":
            return None  # a stream; clients take a server without it for healthy

        def forward(request: bytes, context: grpc.ServicerContext) -> bytes:
            authorization = dict(call.invocation_metadata).get("authorization")
            if self.lost and self._later_token:
                authorization = f"Bearer {self._later_token}"
            stub = self._node.unary_unary(call.method)
            metadata = [("authorization", authorization)] if authorization else []
            metadata += [(name, value) for name, value in call.invocation_metadata if name == "ringhold-request-id"]
            if call.method.endswith("/Increment") and not self.lost:
                with suppress(grpc.RpcError):  # a refusal is lost, too
                    stub(request, metadata=metadata, timeout=60)
                self.lost.append(IncrementRequest.FromString(request))
                context.abort(grpc.StatusCode.UNAVAILABLE, "the connection to the node was lost")
            try:
                return stub(request, metadata=metadata, timeout=60)
            except grpc.RpcError as error:
                context.set_trailing_metadata(error.trailing_metadata())
                context.abort(error.code(), error.details())

        return grpc.unary_unary_rpc_method_handler(forward)


def losing_proxy(node: NodeProcess, later_token: str | None = None) -> AbstractContextManager[LosingProxy]:
    """It has the certificate of the node."""
    authority, key, certificate = (
        (node.certificates / name).read_bytes() for name in ("ca.crt", f"{node.name}.key", f"{node.name}.crt")
    )
    channel = grpc.secure_channel(node.grpc, grpc.ssl_channel_credentials(authority))
    return proxy_to(channel, grpc.ssl_server_credentials([(key, certificate)]), later_token)


@contextmanager
def proxy_to(
    channel: grpc.Channel, tls: grpc.ServerCredentials | None = None, later_token: str | None = None
) -> Iterator[LosingProxy]:
    with channel, ThreadPoolExecutor() as pool:
        proxy = LosingProxy(channel, later_token)
        server = grpc.server(pool, [proxy])
        port = server.add_secure_port("127.0.0.1:0", tls) if tls else server.add_insecure_port("127.0.0.1:0")
        proxy.address = f"127.0.0.1:{port}"
        server.start()
        try:
            yield proxy
        finally:
            server.stop(0).wait()
