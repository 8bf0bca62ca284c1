"""The health and reflection services, as used by orchestrators, grpcurl and ghz."""

import logging
from collections.abc import AsyncIterator
from typing import Any, cast

import grpc
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from support.grpc_servers import make_http2_server

from ringhold.node.server.grpc.standard_services import HealthService, add_standard_services
from ringhold.node.server.methods import SERVICES

KV_FILE = "ringhold/api/proto/ringhold/v1/kv.proto"
V1_FILE = "grpc/reflection/v1/reflection.proto"
NOT_FOUND = 5


@pytest.fixture
async def served() -> AsyncIterator[tuple[HealthService, grpc.aio.Channel]]:
    server = make_http2_server()
    health = await add_standard_services(server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        yield health, channel
    await server.stop(0)


async def reflected(channel: grpc.aio.Channel, **question: object) -> Any:
    """The response to one reflection request."""
    stub: Any = reflection_pb2_grpc.ServerReflectionStub(cast("grpc.Channel", channel))
    questions = iter([reflection_pb2.ServerReflectionRequest(**question)])  # type: ignore[arg-type]
    (answer,) = [answer async for answer in stub.ServerReflectionInfo(questions)]
    return answer


async def test_reflection_finds_every_kind_of_symbol(served: tuple[HealthService, grpc.aio.Channel]) -> None:
    """This includes methods, which ghz and `grpcurl describe` request."""
    for symbol, file in (
        ("ringhold.v1.KV", KV_FILE),
        ("ringhold.v1.KV.GetByIndex", KV_FILE),
        ("ringhold.v1.GetRequest", KV_FILE),
        ("ringhold.v1.GetRequest.key", KV_FILE),
        ("api.DistributedStorageEngine.Set", "ringhold/api/proto/api/distributed_storage_engine.proto"),
        ("grpc.health.v1.Health.Check", "grpc_health/v1/health.proto"),
    ):
        answer = await reflected(served[1], file_containing_symbol=symbol)
        assert not answer.HasField("error_response"), answer.error_response
        files = [FileDescriptorProto.FromString(file) for file in answer.file_descriptor_response.file_descriptor_proto]
        assert files[0].name == file


async def test_reflection_of_unknown_symbols(served: tuple[HealthService, grpc.aio.Channel]) -> None:
    """They are not found. Neither the stream nor the node ends."""
    for symbol in (
        "",
        ".",
        "..",
        "\0",
        "é",
        "ringhold.v1",
        "ringhold.v1.KV.",
        "ringhold.v1.KV.Absent",
        "x" * 10_000,
    ):
        answer = await reflected(served[1], file_containing_symbol=symbol)
        assert answer.error_response.error_code == NOT_FOUND


async def test_reflection_describes_all_listed_services(served: tuple[HealthService, grpc.aio.Channel]) -> None:
    """`grpcurl describe` without an argument needs this."""
    listed = await reflected(served[1], list_services="")
    names = {service.name for service in listed.list_services_response.service}
    assert names >= {*SERVICES, "grpc.health.v1.Health", "grpc.reflection.v1alpha.ServerReflection"}
    for name in names:
        assert (await reflected(served[1], file_containing_symbol=name)).HasField("file_descriptor_response")


async def test_reflection_v1_is_served_and_describes_itself(served):
    """Tools that know only v1 get the same answers."""
    ask = served[1].stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
    for question, file in (
        ({"file_containing_symbol": "ringhold.v1.KV"}, KV_FILE),
        ({"file_containing_symbol": "grpc.reflection.v1.ServerReflection.ServerReflectionInfo"}, V1_FILE),
        ({"file_by_filename": V1_FILE}, V1_FILE),
    ):
        request = reflection_pb2.ServerReflectionRequest(**question).SerializeToString()
        (answer,) = [reflection_pb2.ServerReflectionResponse.FromString(each) async for each in ask(iter([request]))]
        assert FileDescriptorProto.FromString(answer.file_descriptor_response.file_descriptor_proto[0]).name == file


async def test_health_lists_every_service(
    served: tuple[HealthService, grpc.aio.Channel], caplog: pytest.LogCaptureFixture
) -> None:
    """`List` returns the same statuses as `Check`, and logs nothing."""
    health, channel = served
    stub: Any = health_pb2_grpc.HealthStub(channel)
    caplog.set_level(logging.DEBUG)
    for ready in (False, True, False):
        await health.set_ready(ready)
        listed = (await stub.List(health_pb2.HealthListRequest())).statuses  # type: ignore[attr-defined]
        assert set(listed) == {"", *SERVICES}
        for service, answer in listed.items():
            assert answer == await stub.Check(health_pb2.HealthCheckRequest(service=service))
            assert (answer.status == health_pb2.HealthCheckResponse.SERVING) is ready
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []
