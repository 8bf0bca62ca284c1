"""What release 0.11.0 has stored or applied, and today's defaults would refuse, stays usable in a mixed cluster."""

import grpc
import pytest
from support.nodes import node_processes, running_nodes
from support.releases import RELEASE_0_11

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc, queries_pb2, queries_pb2_grpc

pytestmark = pytest.mark.long

OLD_PROGRAM = """
import sys
from datetime import datetime
from decimal import Decimal
from ringhold import Client, ClientConfig, InvalidRequest, Patch

for direct in True, False:
    with Client(sys.argv[1], timeout=60, config=ClientConfig(direct=direct)) as client:
        view = client.namespace("old/").with_codec("json")
        view.set("1", {"at": datetime(2026, 1, 1), "price": Decimal("9.50"), 7: 1})
        for number in range(8):  # the keys have both leaders
            view.patch(f"other/{number}", {"$set": {"n": 1}}, upsert=True)
        view.patch("1", {"$set": {"n": 1}})
        view.batch([Patch("1", {"a.b": 1})], raise_on_error=True)
        view.transact().then(Patch("1", {"n": {"$inc": 1}})).commit()
        assert view.query({"7": 1}, allow_scan=True).patch({"c.d": None}) == 1
        assert list(view.find("unknown", "a")) == []
        try:
            view.query({"7": 1}, allow_scan=True).patch({"c.d": 1})
        except InvalidRequest:
            continue
        sys.exit("the bulk patch is accepted")
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    old, new = node_processes(tmp_path_factory.mktemp("mixed"), 2, ["--partitions", "4", "--replication-factor", "1"])
    old.release = RELEASE_0_11
    with running_nodes([old, new]):
        yield old, new


def test_the_released_client_works_and_its_records_can_be_repaired(nodes):
    done = RELEASE_0_11.python("-c", OLD_PROGRAM, nodes[1].grpc)
    assert done.returncode == 0, done.stderr
    with Client(nodes[0].grpc, timeout=60) as client:
        view = client.namespace("old/").with_codec("json")
        kept = {"at": "2026-01-01T00:00:00", "price": "9.50", "7": 1, "n": {"$inc": 1}, "seen": 1}
        view.update("1", lambda value: value | {"seen": 1})
        assert view.get("1").value == kept | {"$set": {"n": 1}, "a.b": 1}
        assert view.query({"7": 1}, allow_scan=True).patch({"$set": None, "a.b": None}, literal_names=True) == 1
        assert view.get("1").value == kept
        assert view.delete("1")


@pytest.mark.parametrize("method", ["Patch", "Batch", "Transact"])
def test_a_retry_at_a_new_gateway_is_not_refused_after_it_was_applied(nodes, method):
    def send(node, request_id):
        """Returns the version, or the message of the error."""
        patch = kv_pb2.PatchRequest(key=method.encode(), merge=b'{"a.b": 1}', add={"n": "1"}, upsert=True)
        operations = [kv_pb2.Operation(patch=patch)]
        request = {
            "Patch": patch,
            "Batch": kv_pb2.BatchRequest(operations=operations),
            "Transact": kv_pb2.TransactRequest(then=operations),
        }[method]
        request.request_id = request_id and method.encode() + request_id
        with grpc.insecure_channel(node.grpc) as channel:
            try:
                response = getattr(kv_pb2_grpc.KVStub(channel), method)(request, timeout=60)
            except grpc.RpcError as error:
                return error.details()
        if method == "Patch":
            return response.version
        return response.results[0].error.message or response.results[0].patch.version

    old, new = nodes
    version = send(old, b"applied")
    assert send(new, b"applied") == version
    assert "literal_names" in send(new, b"")
    assert "literal_names" in send(new, b"refused")
    assert "aborted" in send(old, b"refused")  # a late attempt can't make the refusal untrue
    with Client(new.grpc, timeout=60) as client:
        assert client.get(method).value == b'{"a.b":1,"n":1}'


@pytest.mark.parametrize("increments", [1, 100])
def test_a_refused_patch_leaves_the_rest_of_its_batch_alone(nodes, increments):
    """Each batch is one partition's, and the longer one has two commands."""

    def send(node, name):
        tag = f"{{{name}{increments}}}".encode()
        patch = kv_pb2.Operation(patch={"key": tag, "merge": b'{"a.b": 1}', "upsert": True})
        others = [kv_pb2.Operation(increment={"key": tag + b"%d" % n, "delta": 1}) for n in range(increments)]
        request = kv_pb2.BatchRequest(operations=[patch, *others], request_id=tag)
        with grpc.insecure_channel(node.grpc) as channel:
            first, *rest = kv_pb2_grpc.KVStub(channel).Batch(request, timeout=60).results
        return first.error.reason, {each.error.reason or each.increment.number for each in rest}

    old, new = nodes
    assert send(old, "applied") == send(new, "applied") == ("", {1})
    assert send(new, "refused") == send(new, "refused") == ("PATCH_INVALID", {1})
    assert send(old, "refused")[0] == "REQUEST_ID_REUSED"


def test_a_retry_of_patch_first_gets_the_record_of_its_first_attempt(nodes):
    with Client(nodes[1].grpc, timeout=60) as client:
        client.set_many({"job/1": '{"n": 0}', "job/2": '{"n": 0}'})
    request = queries_pb2.PatchFirstRequest(
        criteria={"prefix": b"job/", "filter": '{"n": 0}', "allow_scan": True},
        edits={"merge": b'{"n": {"$inc": 1}}'},
        request_id=b"first",
    )
    records = []
    for node in nodes:
        with grpc.insecure_channel(node.grpc) as channel:
            records.append(queries_pb2_grpc.QueriesStub(channel).PatchFirst(request, timeout=60).record)
    assert records[0].key == records[1].key != b""
