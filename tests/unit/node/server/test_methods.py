"""The table of methods says what the .proto files say."""

import pytest

from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import (
    auth_pb2,
    backups_pb2,
    cluster_pb2,
    indexes_pb2,
    kv_pb2,
    queries_pb2,
    turns_pb2,
    usage_pb2,
)
from ringhold.node.server.methods import METHODS, OPERATIONS, SERVICES

DESCRIBED = {
    f"{service.full_name}/{method.name}": method
    for module in (
        kv_pb2,
        cluster_pb2,
        auth_pb2,
        indexes_pb2,
        backups_pb2,
        turns_pb2,
        usage_pb2,
        queries_pb2,
        engine_pb2,
    )
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


def test_each_method_has_a_row() -> None:
    """And each row a method, in one of the services that health checks and reflection list."""
    assert METHODS.keys() == DESCRIBED.keys()
    assert set(SERVICES) == {method.containing_service.full_name for method in DESCRIBED.values()}


@pytest.mark.parametrize("name", METHODS)
def test_a_row_has_the_request_and_the_streams_of_its_method(name: str) -> None:
    """Only a method with a single response waits in a lane."""
    row, described = METHODS[name], DESCRIBED[name]
    assert row.request_type.DESCRIPTOR is described.input_type
    assert described.client_streaming == (row.kind == "watch")
    assert described.server_streaming == (row.kind in ("stream", "watch"))
    assert row.lane is None or not described.server_streaming


def test_each_operation_of_a_batch_has_a_row() -> None:
    """So none of them lacks the check of its right."""
    fields = kv_pb2.Operation.DESCRIPTOR.oneofs_by_name["kind"].fields
    rows = {method.batch_field: method.request_type.DESCRIPTOR for method in OPERATIONS}
    assert rows == {field.name: field.message_type for field in fields}
    assert {method for method in METHODS.values() if method.batch_field} == set(OPERATIONS)
