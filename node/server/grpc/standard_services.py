"""The standard gRPC services, for orchestrators and tools such as grpcurl and ghz: health checks and reflection."""

import asyncio
from typing import Any, cast

import grpc
from google.protobuf import text_format
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import Default, DescriptorPool
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health_pb2 import HealthCheckResponse as Health
from grpc_reflection.v1alpha import reflection, reflection_pb2

from ..methods import SERVICES

HEALTH = health_pb2.DESCRIPTOR.services_by_name["Health"].full_name
CHECKED_SERVICES = ("", *SERVICES)
REFLECTION_V1_FILE = "grpc/reflection/v1/reflection.proto"
REFLECTION = ("grpc.reflection.v1.ServerReflection", reflection.SERVICE_NAME)
"""The two versions differ only in their package. The library has only v1alpha, and newer tools ask only for v1."""


class HealthService(health_pb2_grpc.HealthServicer):
    """grpc.health.v1.Health. All services of a node have the same status; "" stands for the whole node.

    The library's implementation holds a lock while it writes, so one client that does not read would stop all updates.
    """

    def __init__(self) -> None:
        self._status: Any = Health.NOT_SERVING
        self._changed = asyncio.Event()

    async def set_ready(self, ready: bool) -> None:
        """Set the status for new requests, and notify clients that watch it."""
        self._status = Health.SERVING if ready else Health.NOT_SERVING
        self._changed.set()
        self._changed.clear()

    def _status_of(self, service: str) -> Any:
        return self._status if service in CHECKED_SERVICES else Health.SERVICE_UNKNOWN

    async def Check(self, request: Any, context: Any) -> Health:  # noqa: N802 - the name is the protocol's
        if request.service not in CHECKED_SERVICES:
            await context.abort(grpc.StatusCode.NOT_FOUND, "")
        return Health(status=self._status)

    async def Watch(self, request: Any, context: Any) -> None:  # noqa: N802 - the name is the protocol's
        while True:
            status = self._status_of(request.service)
            await context.write(Health(status=status))
            while self._status_of(request.service) == status:
                await self._changed.wait()

    async def List(self, _request: object, _context: object) -> Any:  # noqa: N802 - the name is the protocol's
        statuses = dict.fromkeys(CHECKED_SERVICES, Health(status=self._status))
        return health_pb2.HealthListResponse(statuses=statuses)  # type: ignore[attr-defined] # the stubs are older


class SymbolPool:
    """A descriptor pool that also finds the file of a method, and that of reflection v1.

    In the reflection protocol methods are symbols, and ghz and `grpcurl describe` request them. The pool of protobuf
    does not find them (github.com/grpc/grpc/issues/34743).
    """

    def __init__(self, pool: DescriptorPool) -> None:
        self._pool = pool
        # In a pool of its own, because a later release of the library may add the same symbols to the default one.
        self._v1 = DescriptorPool()
        self._v1.Add(reflection_v1_file())

    def __getattr__(self, name: str) -> Any:
        return getattr(self._pool, name)

    def FindFileContainingSymbol(self, symbol: str) -> FileDescriptor:  # noqa: N802 - the name is protobuf's
        """Raises KeyError if there is no such symbol."""
        pool = self._v1 if symbol.startswith("grpc.reflection.v1.") else self._pool
        try:
            return pool.FindFileContainingSymbol(symbol)
        except KeyError:
            return pool.FindMethodByName(symbol).containing_service.file

    def FindFileByName(self, name: str) -> FileDescriptor:  # noqa: N802 - the name is protobuf's
        """Raises KeyError if there is no such file."""
        return (self._v1 if name == REFLECTION_V1_FILE else self._pool).FindFileByName(name)


def reflection_v1_file() -> FileDescriptorProto:
    """The descriptor of v1alpha, renamed."""
    text = text_format.MessageToString(FileDescriptorProto.FromString(reflection_pb2.DESCRIPTOR.serialized_pb))
    file = text_format.Parse(text.replace("v1alpha", "v1"), FileDescriptorProto())
    file.name = REFLECTION_V1_FILE
    file.options.ClearField("deprecated")
    return file


async def add_standard_services(server: grpc.aio.Server) -> HealthService:
    """Add health and reflection to a server. The node is reported as not ready until `HealthService.set_ready`."""
    health = HealthService()
    health_pb2_grpc.add_HealthServicer_to_server(health, server)
    symbols = cast("DescriptorPool", SymbolPool(Default()))
    describe = grpc.stream_stream_rpc_method_handler(
        reflection.aio.ReflectionServicer((*SERVICES, HEALTH, *REFLECTION), pool=symbols).ServerReflectionInfo,
        request_deserializer=reflection_pb2.ServerReflectionRequest.FromString,
        response_serializer=reflection_pb2.ServerReflectionResponse.SerializeToString,
    )
    server.add_generic_rpc_handlers(
        [grpc.method_handlers_generic_handler(name, {"ServerReflectionInfo": describe}) for name in REFLECTION]
    )
    return health
