"""What a node no longer serves is refused, and not taken for something else."""

import grpc
import pytest
from support.nodes import node_processes, running_nodes

from ringhold import __version__
from ringhold.api.errors import CLIENT_RELEASE_KEY
from ringhold.api.proto.ringhold.v1 import backups_pb2
from ringhold.core.wire.status import from_rpc_error

pytestmark = pytest.mark.long

FIELD_100, FIELD_101 = b"\xa2\x06", b"\xa8\x06"
REMOVED_FIELDS = {
    "changes": FIELD_100 + b"\x08\x22\x06node-1",
    "keep": b"\x0a\x09" + FIELD_100 + b"\x06node-1",
    "add": b"\x0a\x03" + FIELD_101 + b"\x02\x10\x01",
}
"""A `ChangeRequest` with each of them, as the stubs of 0.11.0 encode it."""


@pytest.fixture(scope="module")
def call(tmp_path_factory):
    nodes = node_processes(tmp_path_factory.mktemp("node"), 1, ["--partitions", "1"])
    with running_nodes(nodes) as (node,), grpc.insecure_channel(node.grpc) as channel:
        yield lambda method, *request, **options: channel.unary_unary(f"/ringhold.v1.{method}")(
            *request, timeout=30, **options
        )


def refusal_of(call, *arguments):
    with pytest.raises(grpc.RpcError) as refusal:
        call(*arguments)
    return from_rpc_error(refusal.value)


@pytest.mark.parametrize("field", REMOVED_FIELDS)
def test_a_change_with_only_a_removed_field(call, field):
    assert refusal_of(call, "Cluster/Change", REMOVED_FIELDS[field]).reason == "CHANGE_INVALID"


@pytest.mark.parametrize("method", ["BeginInstant", "TakePoint", "PrepareRestore", "RestoreRecords"])
def test_a_backup_by_a_caller_without_a_release(call, method):
    assert CLIENT_RELEASE_KEY in refusal_of(call, f"Backups/{method}", b"").message


def test_a_stub_that_names_its_release_gets_a_snapshot(call):
    request = backups_pb2.BeginInstantRequest(request_id=bytes(16), lease_ms=5_000).SerializeToString()
    answer = call("Backups/BeginInstant", request, metadata=[(CLIENT_RELEASE_KEY, __version__)])
    assert backups_pb2.BeginInstantResponse.FromString(answer).instant
