"""The contract of a gateway over gRPC and direct connections: results, errors, the legacy contract and health."""

import re
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from typing import Any

import grpc
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from grpc_status import rpc_status
from support.interfaces import NodeInterface, channel_over, client_over
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes, wait_for_preferred_leaders, wait_until

from ringhold import Client, ConditionNotMet, InvalidRequest, MutationResult, RequestOutcome, Resolution
from ringhold.api.errors import in_doubt
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.api.distributed_storage_engine_pb2_grpc import DistributedStorageEngineStub
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2, queries_pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2_grpc import ClusterStub
from ringhold.api.proto.ringhold.v1.kv_pb2_grpc import KVStub
from ringhold.api.proto.ringhold.v1.queries_pb2_grpc import QueriesStub
from ringhold.node.config import PARTITIONS_DEFAULT

KIB = 1024
TIMEOUT_S = 10


@pytest.fixture(scope="module")
def nodes(interface: NodeInterface, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[NodeProcess]]:
    with running_nodes(node_processes(tmp_path_factory.mktemp(interface), 3)) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def channels(interface: NodeInterface, nodes: Sequence[NodeProcess]) -> Iterator[list[grpc.Channel]]:
    with ExitStack() as stack:
        yield [stack.enter_context(channel_over(interface, node)) for node in nodes]


@pytest.fixture(scope="module")
def gateways(channels: list[grpc.Channel]) -> list[KVStub]:
    return [KVStub(channel) for channel in channels]


def entry(name: str, value: bytes) -> kv_pb2.IndexEntry:
    return kv_pb2.IndexEntry(name=name, value=value)


def refused(call: Callable[[], object]) -> tuple[grpc.StatusCode, ErrorInfo]:
    """The status code and the one ErrorInfo of a call that fails."""
    with pytest.raises(grpc.RpcError) as caught:
        call()
    status = rpc_status.from_call(caught.value)  # type: ignore[arg-type]
    assert status is not None, caught.value
    assert len(status.details) == 1
    detail = ErrorInfo()
    assert status.details[0].Unpack(detail)
    assert detail.domain == "ringhold"
    return caught.value.code(), detail


def has_caught_up(gateway: KVStub, request: kv_pb2.GetRequest) -> bool:
    """Whether a stale read through the gateway finds the record and has a staleness bound."""
    try:
        header: kv_pb2.Header = gateway.Get(request).header
    except grpc.RpcError:
        return False
    return header.HasField("behind_ms")


def have_caught_up(gateway: KVStub, request: kv_pb2.GetByIndexRequest, count: int) -> bool:
    """Whether a stale query through the gateway finds `count` records and has a staleness bound."""
    page = gateway.GetByIndex(request)
    return len(page.matches) == count and page.HasField("behind_ms")


def test_every_gateway_serves_every_key(gateways: list[KVStub]) -> None:
    """A record that is set through one gateway can be read at once through any other."""
    for number in range(30):
        key = b"every:%d" % number
        gateways[number % 3].Set(kv_pb2.SetRequest(key=key, value=b"v%d" % number))
        for gateway in gateways:
            assert gateway.Get(kv_pb2.GetRequest(key=key)).value == b"v%d" % number


def test_responses_have_a_header(gateways: list[KVStub]) -> None:
    """Responses contain version, partition, topology epoch and log time."""
    stored = gateways[0].Set(kv_pb2.SetRequest(key=b"where", value=b""))
    read = gateways[1].Get(kv_pb2.GetRequest(key=b"where"))
    assert stored.version == read.version == read.create_version > 0
    assert stored.header.partition == read.header.partition
    assert read.header.topology_epoch == 1
    assert 0 < stored.header.log_time_ms <= read.header.log_time_ms


def test_a_stale_read_has_a_staleness_bound(gateways: list[KVStub]) -> None:
    """A stale response has a staleness bound but no log time. A linearizable one has no bound."""
    gateways[0].Set(kv_pb2.SetRequest(key=b"stale", value=b"v"))
    asked = kv_pb2.GetRequest(key=b"stale", consistency=kv_pb2.CONSISTENCY_STALE)
    batch = kv_pb2.BatchRequest(operations=[kv_pb2.Operation(get=asked)])
    for gateway in gateways:
        wait_until(partial(has_caught_up, gateway, asked), "the gateway's replica has the record")
        for answer in (gateway.Get(asked), gateway.Batch(batch).results[0].get):
            assert (answer.value, answer.header.stale, answer.header.log_time_ms) == (b"v", True, 0)
            assert answer.header.HasField("behind_ms")
        header = gateway.Get(kv_pb2.GetRequest(key=b"stale")).header
        assert (header.stale, header.HasField("behind_ms"), header.log_time_ms > 0) == (False, False, True)
    missing = kv_pb2.GetRequest(key=b"not there", consistency=kv_pb2.CONSISTENCY_STALE)
    code, info = refused(lambda: gateways[0].Get(missing))
    assert (code, info.reason, info.metadata["stale"]) == (grpc.StatusCode.NOT_FOUND, "KEY_NOT_FOUND", "true")
    assert "log_time_ms" not in info.metadata


def test_a_stale_query_has_a_staleness_bound(gateways: list[KVStub]) -> None:
    """The bound of a stale page is that of its oldest replica. A linearizable page has none."""
    for number in range(20):
        gateways[0].Set(kv_pb2.SetRequest(key=b"sq:%02d" % number, value=b"", indexes=[entry("sq", b"x")]))
    for gateway in gateways:
        stale = kv_pb2.GetByIndexRequest(index="sq", equals=b"x", consistency=kv_pb2.CONSISTENCY_STALE)
        wait_until(partial(have_caught_up, gateway, stale, 20), "the replicas have all records")
        page = gateway.GetByIndex(stale)
        assert (page.stale, page.HasField("behind_ms")) == (True, True)
        page = gateway.GetByIndex(kv_pb2.GetByIndexRequest(index="sq", equals=b"x"))
        assert (page.stale, page.HasField("behind_ms")) == (False, False)


def test_delete_reports_whether_there_was_a_record(gateways: list[KVStub]) -> None:
    """Deleting a missing key succeeds and reports that there was no record."""
    gateways[0].Set(kv_pb2.SetRequest(key=b"gone", value=b"x"))
    assert gateways[1].Delete(kv_pb2.DeleteRequest(key=b"gone")).existed
    assert not gateways[2].Delete(kv_pb2.DeleteRequest(key=b"gone")).existed
    code, info = refused(lambda: gateways[0].Get(kv_pb2.GetRequest(key=b"gone")))
    assert (code, info.reason) == (grpc.StatusCode.NOT_FOUND, "KEY_NOT_FOUND")


def test_a_repeated_mutation_is_applied_once(gateways: list[KVStub]) -> None:
    """A request with the same request id and anchor gets the first result through any gateway (P3)."""
    first = gateways[0].Set(kv_pb2.SetRequest(key=b"once", value=b"1"))
    request = kv_pb2.SetRequest(key=b"once", value=b"2", request_id=b"r" * 16, anchor=first.header.log_time_ms)
    versions = {gateway.Set(request).version for gateway in gateways}
    assert versions == {first.version + 1}
    request.value = b"3"
    code, info = refused(lambda: gateways[0].Set(request))
    assert (code, info.reason) == (grpc.StatusCode.FAILED_PRECONDITION, "REQUEST_ID_REUSED")


def test_a_condition_is_checked_once_per_request(gateways: list[KVStub]) -> None:
    """A request whose condition was met gets the first result through any gateway. Another one is refused."""
    first = gateways[0].Set(kv_pb2.SetRequest(key=b"cas", value=b"1"))
    condition = kv_pb2.Condition(version=first.version)
    anchor = first.header.log_time_ms
    request = kv_pb2.IncrementRequest(key=b"cas", delta=1, condition=condition, request_id=b"c" * 16, anchor=anchor)
    answers = [gateway.Increment(request) for gateway in gateways]
    assert {(answer.number, answer.version) for answer in answers} == {(2, first.version + 1)}
    for gateway in gateways:
        code, info = refused(partial(gateway.Delete, kv_pb2.DeleteRequest(key=b"cas", condition=condition)))
        assert (code, info.reason) == (grpc.StatusCode.FAILED_PRECONDITION, "CONDITION_NOT_MET")
        assert info.metadata["current_version"] == str(first.version + 1)


def add_by_version(client: Client, key: bytes, count: int) -> None:
    """Count with Sets: each replaces exactly the version that was read."""
    while count:
        record = client.get(key)
        try:
            client.set(key, b"%d" % (int(record.value) + 1), if_version=record.version)
        except ConditionNotMet:
            continue
        count -= 1


@pytest.mark.long
@pytest.mark.ci_variants("direct")
def test_concurrent_changes_of_one_record_are_not_lost(interface: NodeInterface, nodes: Sequence[NodeProcess]) -> None:
    """Clients of two nodes count together, with Increments and with conditional Sets."""
    with (
        client_over(interface, nodes[0]) as one,
        client_over(interface, nodes[1]) as other,
        ThreadPoolExecutor(2) as pool,
    ):
        counts = pool.map(lambda client: [client.increment(b"sum") for _ in range(100)], (one, other))
        assert sorted(number for numbers in counts for number in numbers) == list(range(1, 201))
        assert one.get(b"sum").value == b"200"
        list(pool.map(lambda client: add_by_version(client, b"sum", 50), (one, other)))
        record = other.get(b"sum")
        assert (record.value, record.version - record.create_version) == (b"300", 299)


def test_an_anchor_outside_the_window_is_refused(gateways: list[KVStub]) -> None:
    """An anchor far from the log time is refused, and the error contains the log time."""
    request = kv_pb2.SetRequest(key=b"late", value=b"", request_id=b"q", anchor=2**60)
    code, info = refused(lambda: gateways[0].Set(request))
    assert (code, info.reason) == (grpc.StatusCode.FAILED_PRECONDITION, "REQUEST_EXPIRED")
    assert int(info.metadata["log_time_ms"]) > 0


def test_a_request_is_resolved_through_any_gateway(gateways: list[KVStub]) -> None:
    """An applied request is reported with its result. An unapplied one is aborted and refused later."""
    anchor = gateways[0].Set(kv_pb2.SetRequest(key=b"resolved", value=b"0")).header.log_time_ms
    request = kv_pb2.SetRequest(key=b"resolved", value=b"1", request_id=b"applied", anchor=anchor)
    version = gateways[0].Set(request).version
    question = kv_pb2.ResolveRequest(key=b"resolved", request_id=b"applied", anchor=anchor)
    answers = [gateway.Resolve(question) for gateway in gateways]
    assert {answer.outcome for answer in answers} == {kv_pb2.REQUEST_OUTCOME_APPLIED}
    assert [list(answer.results) for answer in answers] == [[kv_pb2.MutationResult(version=version, existed=True)]] * 3
    question.request_id = request.request_id = b"aborted"
    assert {gateway.Resolve(question).outcome for gateway in gateways} == {kv_pb2.REQUEST_OUTCOME_ABORTED}
    code, info = refused(lambda: gateways[1].Set(request))
    assert (code, info.reason) == (grpc.StatusCode.FAILED_PRECONDITION, "REQUEST_ABORTED")
    assert int(info.metadata["log_time_ms"]) >= anchor
    operation = kv_pb2.Operation(set=request)
    (result,) = gateways[2].Batch(kv_pb2.BatchRequest(operations=[operation])).results
    assert (result.error.code, result.error.reason) == (9, "REQUEST_ABORTED")
    assert gateways[2].Get(kv_pb2.GetRequest(key=b"resolved")).version == version


def test_a_client_resolves_a_request(interface: NodeInterface, nodes: Sequence[NodeProcess]) -> None:
    """The client resolves a request by its error, or by request id, anchor and key."""
    with client_over(interface, nodes[0]) as client:
        client.set("named", "0")
        unknown = in_doubt("the response was lost", b"of a program", 1, b"named")
        assert client.resolve(unknown).outcome is RequestOutcome.ABORTED
        with pytest.raises(InvalidRequest, match="aborted by Resolve"):
            client.set("named", "1", request_id=unknown.request_id, anchor=unknown.anchor)
        version = client.set("named", "2", request_id=b"another", anchor=1)
        resolution = client.resolve(request_id=b"another", anchor=1, key="named")
        assert resolution == Resolution(RequestOutcome.APPLIED, (MutationResult(version, existed=True),))


def test_a_query_returns_all_matches_in_order(gateways: list[KVStub]) -> None:
    """All pages together contain every match exactly once, ordered by value and key."""
    wanted = []
    for number in range(60):
        key, value = b"q:%02d" % number, b"%d" % (number % 7)
        gateways[number % 3].Set(kv_pb2.SetRequest(key=key, value=b"", indexes=[entry("seven", value)]))
        wanted.append((value, key))
    for descending in (False, True):
        found: list[tuple[bytes, bytes]] = []
        token = b""
        while True:
            request = kv_pb2.GetByIndexRequest(
                index="seven", prefix=b"", descending=descending, limit=7, page_token=token
            )
            page = gateways[len(found) % 3].GetByIndex(request)
            found += [(match.index_value, match.key) for match in page.matches]
            token = page.next_page_token
            if not token:
                break
        assert found == sorted(wanted, reverse=descending)


def test_a_query_by_range_and_equality(gateways: list[KVStub]) -> None:
    """A range includes its start and excludes its end. Records are returned on request."""
    for number in range(10):
        key = b"r:%d" % number
        gateways[0].Set(kv_pb2.SetRequest(key=key, value=b"v", indexes=[entry("n", b"%d" % number)]))
    page = gateways[1].GetByIndex(
        kv_pb2.GetByIndexRequest(index="n", range=kv_pb2.Range(start=b"3", end=b"6"), with_records=True)
    )
    assert [match.record.key for match in page.matches] == [b"r:3", b"r:4", b"r:5"]
    assert all(match.record.value == b"v" for match in page.matches)
    page = gateways[2].GetByIndex(kv_pb2.GetByIndexRequest(index="n", equals=b"4"))
    assert [(match.key, match.HasField("record")) for match in page.matches] == [(b"r:4", False)]


def test_a_scan_returns_all_records_in_order(gateways: list[KVStub]) -> None:
    """All pages together contain every record with the prefix exactly once, ordered by key, and their number."""
    wanted = [b"scan/%02d" % number for number in range(60)]
    for number, key in enumerate(wanted):
        gateways[number % 3].Set(kv_pb2.SetRequest(key=key, value=key))
    for descending in (False, True):
        found: list[bytes] = []
        request = kv_pb2.ScanRequest(prefix=b"scan/", descending=descending, limit=7)
        while not found or request.page_token:
            page = gateways[len(found) % 3].Scan(request)
            assert all(record.value == record.key for record in page.records)
            found += [record.key for record in page.records]
            request.page_token = page.next_page_token
        assert found == sorted(wanted, reverse=descending)
    for gateway in gateways:
        page = gateway.Scan(kv_pb2.ScanRequest(prefix=b"scan/", count_only=True))
        assert (page.count, page.next_page_token) == (60, b"")


def test_a_set_replaces_all_index_entries(gateways: list[KVStub]) -> None:
    """A Set removes the index entries that it does not contain."""
    gateways[0].Set(kv_pb2.SetRequest(key=b"i", value=b"", indexes=[entry("a", b"1"), entry("b", b"1")]))
    gateways[1].Set(kv_pb2.SetRequest(key=b"i", value=b"", indexes=[entry("b", b"2")]))
    for name, matches in (("a", []), ("b", [(b"2", b"i")])):
        page = gateways[2].GetByIndex(kv_pb2.GetByIndexRequest(index=name, prefix=b""))
        assert [(match.index_value, match.key) for match in page.matches] == matches


def test_a_batch_has_a_result_for_each_operation(gateways: list[KVStub]) -> None:
    """The results have the order of the operations. An error affects only its own operation."""
    gateways[0].Set(kv_pb2.SetRequest(key=b"b:old", value=b"old"))
    operations = [
        kv_pb2.Operation(set=kv_pb2.SetRequest(key=b"b:1", value=b"1")),
        kv_pb2.Operation(get=kv_pb2.GetRequest(key=b"b:old")),
        kv_pb2.Operation(get=kv_pb2.GetRequest(key=b"b:absent")),
        kv_pb2.Operation(delete=kv_pb2.DeleteRequest(key=b"b:absent")),
        kv_pb2.Operation(set=kv_pb2.SetRequest(key=b"", value=b"")),
        kv_pb2.Operation(),
    ]
    results = gateways[1].Batch(kv_pb2.BatchRequest(operations=operations)).results
    assert results[0].set.version > 0
    assert results[1].get.value == b"old"
    assert results[2].error.reason == "KEY_NOT_FOUND"
    assert not results[3].delete.existed
    assert [result.error.reason for result in results[4:]] == ["KEY_EMPTY", "BATCH_OPERATION_EMPTY"]
    assert gateways[2].Get(kv_pb2.GetRequest(key=b"b:1")).value == b"1"


def test_a_repeated_batch_is_applied_once(gateways: list[KVStub]) -> None:
    """A batch with a request id and anchors can be repeated without applying its mutations twice."""
    log_times = {}
    for number in range(20):
        answer = gateways[0].Set(kv_pb2.SetRequest(key=b"bb:%d" % number, value=b"0"))
        log_times[b"bb:%d" % number] = answer.header.log_time_ms
    operations = [
        kv_pb2.Operation(set=kv_pb2.SetRequest(key=key, value=b"1", anchor=anchor)) for key, anchor in log_times.items()
    ]
    request = kv_pb2.BatchRequest(operations=operations, request_id=b"batch-1")
    first, second = ([result.set.version for result in gateway.Batch(request).results] for gateway in gateways[:2])
    assert first == second
    assert min(first) > 0


RECORD = kv_pb2.SetRequest(key=b"k", value=b"v")
INVALID_REQUESTS = {
    "KEY_EMPTY": lambda kv: kv.Get(kv_pb2.GetRequest()),
    "KEY_TOO_LARGE": lambda kv: kv.Set(kv_pb2.SetRequest(key=b"k" * (4 * KIB + 1))),
    "VALUE_TOO_LARGE": lambda kv: kv.Set(kv_pb2.SetRequest(key=b"k", value=b"v" * (KIB * KIB + 1))),
    "TOO_MANY_INDEX_ENTRIES": lambda kv: kv.Set(
        kv_pb2.SetRequest(key=b"k", indexes=[entry("n", b"%d" % number) for number in range(33)])
    ),
    "INDEX_NAME_INVALID": lambda kv: kv.Set(kv_pb2.SetRequest(key=b"k", indexes=[entry("", b"")])),
    "INDEX_VALUE_TOO_LARGE": lambda kv: kv.Set(kv_pb2.SetRequest(key=b"k", indexes=[entry("n", b"v" * 1025)])),
    "DUPLICATE_INDEX_ENTRY": lambda kv: kv.Set(kv_pb2.SetRequest(key=b"k", indexes=[entry("n", b"v")] * 2)),
    "REQUEST_ID_EMPTY": lambda kv: kv.Resolve(kv_pb2.ResolveRequest(key=b"k", anchor=1)),
    "ANCHOR_INVALID": lambda kv: kv.Resolve(kv_pb2.ResolveRequest(key=b"k", request_id=b"r", anchor=2**60)),
    "REQUEST_ID_TOO_LARGE": lambda kv: kv.Delete(kv_pb2.DeleteRequest(key=b"k", request_id=b"r" * 65)),
    "MESSAGE_TOO_LARGE": lambda kv: kv.Set(kv_pb2.SetRequest(key=b"k", value=b"v" * (5 * KIB * KIB))),
    "BATCH_TOO_LARGE": lambda kv: kv.Batch(kv_pb2.BatchRequest(operations=[kv_pb2.Operation()] * 1001)),
    "PAGE_LIMIT_TOO_LARGE": lambda kv: kv.GetByIndex(kv_pb2.GetByIndexRequest(index="n", equals=b"", limit=1001)),
    "QUERY_INVALID": lambda kv: kv.GetByIndex(kv_pb2.GetByIndexRequest(index="n")),
    "CONSISTENCY_INVALID": lambda kv: kv.Get(kv_pb2.GetRequest.FromString(b"\x0a\x01k\x10\x07")),
    "BAD_PAGE_TOKEN": lambda kv: kv.GetByIndex(kv_pb2.GetByIndexRequest(index="n", equals=b"", page_token=b"x")),
}


def test_invalid_input_has_its_own_reason(gateways: list[KVStub]) -> None:
    """Every kind of invalid input has its own reason (P9)."""
    for reason, call in INVALID_REQUESTS.items():
        code, info = refused(partial(call, gateways[0]))
        assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, reason)


def test_invalid_input_changes_nothing(gateways: list[KVStub]) -> None:
    """A refused Set changes neither the record nor its index entries."""
    gateways[0].Set(kv_pb2.SetRequest(key=b"kept", value=b"old", indexes=[entry("kept", b"1")]))
    too_many = [entry("kept", b"%d" % number) for number in range(33)]
    refused(lambda: gateways[0].Set(kv_pb2.SetRequest(key=b"kept", value=b"new", indexes=too_many)))
    assert gateways[1].Get(kv_pb2.GetRequest(key=b"kept")).value == b"old"
    page = gateways[2].GetByIndex(kv_pb2.GetByIndexRequest(index="kept", prefix=b""))
    assert [match.index_value for match in page.matches] == [b"1"]


def test_the_largest_record_is_accepted(gateways: list[KVStub]) -> None:
    """Keys, values and index entries of the maximum size are accepted."""
    key, value = b"k" * 4 * KIB, bytes(KIB * KIB)
    indexes = [entry("n" * 128, bytes([number]) * KIB) for number in range(32)]
    gateways[0].Set(kv_pb2.SetRequest(key=key, value=value, indexes=indexes))
    record = gateways[1].Get(kv_pb2.GetRequest(key=key))
    assert (record.value, list(record.indexes)) == (value, indexes)
    gateways[2].Delete(kv_pb2.DeleteRequest(key=key))


def test_a_page_token_of_another_query_is_refused(gateways: list[KVStub]) -> None:
    """A page token is only valid for the query that returned it."""
    for number in range(3):
        gateways[0].Set(kv_pb2.SetRequest(key=b"t:%d" % number, value=b"", indexes=[entry("t", b"x")]))
    page = gateways[0].GetByIndex(kv_pb2.GetByIndexRequest(index="t", equals=b"x", limit=1))
    other = kv_pb2.GetByIndexRequest(index="t", equals=b"y", limit=1, page_token=page.next_page_token)
    _, info = refused(lambda: gateways[1].GetByIndex(other))
    assert info.reason == "BAD_PAGE_TOKEN"


def test_a_malformed_message_is_refused(channels: list[grpc.Channel]) -> None:
    """Bytes that are not a protobuf message are refused with an error."""
    call: Callable[..., object] = channels[0].unary_unary("/ringhold.v1.KV/Get")
    code, info = refused(lambda: call(b"\xff\xff\xff", timeout=TIMEOUT_S))
    assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "MESSAGE_MALFORMED")


def test_the_legacy_contract_works(channels: list[grpc.Channel], gateways: list[KVStub]) -> None:
    """api.DistributedStorageEngine on the same port: Set removes index entries, and a missing key is NOT_FOUND."""
    engine = DistributedStorageEngineStub(channels[0])
    gateways[1].Set(kv_pb2.SetRequest(key=b"legacy", value=b"new", indexes=[entry("legacy", b"1")]))
    assert engine.Get(engine_pb2.GetRequest(key=b"legacy")).value == b"new"
    engine.Set(engine_pb2.SetRequest(key=b"legacy", value=b"old"))
    assert gateways[2].Get(kv_pb2.GetRequest(key=b"legacy")).value == b"old"
    assert not gateways[2].GetByIndex(kv_pb2.GetByIndexRequest(index="legacy", prefix=b"")).matches
    engine.Delete(engine_pb2.DeleteRequest(key=b"legacy"))
    engine.Delete(engine_pb2.DeleteRequest(key=b"legacy"))
    code, _ = refused(lambda: engine.Get(engine_pb2.GetRequest(key=b"legacy")))
    assert code is grpc.StatusCode.NOT_FOUND


def test_the_legacy_contract_finds_keys_by_an_index(channels: list[grpc.Channel]) -> None:
    """All keys at once, however many pages they take, and without those whose index entry was replaced."""
    setter, finder = (DistributedStorageEngineStub(channel) for channel in channels[:2])
    batch = [
        kv_pb2.Operation(set=kv_pb2.SetRequest(key=b"%05d" % number, indexes=[entry("team", b"blue")]))
        for number in range(1_100)
    ]
    for part in (batch[:1_000], batch[1_000:]):
        KVStub(channels[2]).Batch(kv_pb2.BatchRequest(operations=part))
    setter.Set(engine_pb2.SetRequest(key=b"ann", value=b"1", index="team", index_value=b"blue"))
    setter.Set(engine_pb2.SetRequest(key=b"00007", value=b"1", index="team", index_value=b"red"))
    setter.Set(engine_pb2.SetRequest(key=b"00008", value=b"1"))
    found = finder.GetByIndex(engine_pb2.GetByIndexRequest(index="team", value=b"blue")).keys
    assert list(found) == [b"%05d" % number for number in range(1_100) if number not in (7, 8)] + [b"ann"]
    assert not finder.GetByIndex(engine_pb2.GetByIndexRequest(index="team", value=b"blu")).keys
    code, info = refused(lambda: setter.Set(engine_pb2.SetRequest(key=b"ann", index_value=b"blue")))
    assert (code, info.reason) == (grpc.StatusCode.INVALID_ARGUMENT, "INDEX_NAME_INVALID")


def test_health_and_reflection(nodes: Sequence[NodeProcess]) -> None:
    """The health and reflection services of gRPC are available."""
    with channel_over("grpc", nodes[0]) as channel:
        health: Any = health_pb2_grpc.HealthStub(channel)
        for service in ("", "ringhold.v1.KV"):
            status = health.Check(health_pb2.HealthCheckRequest(service=service)).status
            assert status == health_pb2.HealthCheckResponse.SERVING
        stub: Any = reflection_pb2_grpc.ServerReflectionStub(channel)
        (answer,) = stub.ServerReflectionInfo(iter([reflection_pb2.ServerReflectionRequest(list_services="")]))
    names = {service.name for service in answer.list_services_response.service}
    assert {"ringhold.v1.KV", "ringhold.v1.Cluster", "api.DistributedStorageEngine", "grpc.health.v1.Health"} <= names


def test_cluster_topology_status_and_explain(
    channels: list[grpc.Channel], gateways: list[KVStub], nodes: Sequence[NodeProcess]
) -> None:
    """All nodes report the same nodes, leaders and location of a key."""
    wait_for_preferred_leaders(nodes[0].grpc)
    gateways[0].Set(kv_pb2.SetRequest(key=b"explained", value=b"12345", indexes=[entry("e", b"1")]))
    explained = set()
    for channel in channels:
        cluster = ClusterStub(channel)
        topology = cluster.Topology(cluster_pb2.TopologyRequest())
        assert {node.grpc_address for node in topology.nodes} == {node.grpc for node in nodes}
        assert all(partition.HasField("leader") and partition.log_time_ms for partition in topology.partitions)
        status = cluster.Status(cluster_pb2.StatusRequest())
        assert all(node.reachable and node.node.state == cluster_pb2.NODE_STATE_NORMAL for node in status.nodes)
        assert sum(node.partitions_led for node in status.nodes) == len(topology.partitions) == PARTITIONS_DEFAULT
        assert not status.unavailable_partitions
        answer = cluster.Explain(cluster_pb2.ExplainRequest(key=b"explained"))
        assert (answer.exists, answer.value_bytes, len(answer.indexes)) == (True, 5, 1)
        explained.add((answer.partition, answer.leader, tuple(answer.replicas), answer.hash))
    assert len(explained) == 1


def test_metrics_count_requests(nodes: Sequence[NodeProcess], gateways: list[KVStub]) -> None:
    """/metrics counts finished calls by method and reason."""
    gateways[0].Set(RECORD)
    text = metrics_of(nodes[0])
    assert re.search('ringhold_requests_total{method="ringhold.v1.KV/Set",reason="OK"} [1-9]', text)
    assert re.search('ringhold_request_duration_seconds_count{method="ringhold.v1.KV/Set"} [1-9]', text)
    assert 'ringhold_members{state="ALIVE"} 3.0' in text


def test_a_batch_with_a_too_large_response_is_truncated(gateways: list[KVStub]) -> None:
    """The response contains the records that fit. The others have an error of their own (P8)."""
    keys = [b"big:%d" % number for number in range(6)]
    for key in keys:
        gateways[0].Set(kv_pb2.SetRequest(key=key, value=bytes(KIB * KIB)))
    operations = [kv_pb2.Operation(get=kv_pb2.GetRequest(key=key)) for key in keys]
    answer = gateways[1].Batch(kv_pb2.BatchRequest(operations=operations))
    reasons = [result.error.reason for result in answer.results]
    assert set(reasons) == {"", "ANSWER_TOO_LARGE"}
    assert answer.ByteSize() <= 4 * KIB * KIB
    for key in keys:
        gateways[0].Delete(kv_pb2.DeleteRequest(key=key))


def posted(http: str, route: str, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
    """The status and body of a POST to a gossip route."""
    request = urllib.request.Request(f"http://{http}/gossip/v1/{route}", data=body, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


ROUTES = ("ping", "ping-req", "push-pull", "push", "formation", "topology", "pin-level")
OURS = {"Ringhold-Cluster": "ringhold"}


def test_gossip_routes_refuse_invalid_requests(nodes: Sequence[NodeProcess]) -> None:
    """Requests from another cluster or without a proof, and too large or encoded bodies are refused on every route."""
    http = nodes[0].http
    refusals = [
        (400, b"", {}),
        (403, b"", {"Ringhold-Cluster": "other"}),
        (403, b"", {**OURS, "Ringhold-Cluster-Id": "ffff"}),
        (413, bytes(256 * KIB + 1), OURS),
        (415, b"x", {**OURS, "Content-Encoding": "gzip"}),
        (401, b"{}", OURS),
        (401, b"{}", {**OURS, "Ringhold-Authentication": "AAAA"}),
    ]
    for route in ROUTES:
        for status, body, headers in refusals:
            assert posted(http, route, body, headers)[0] == status, route
    assert nodes[0].is_ready()


def test_a_stock_client_must_say_that_it_deletes_all_keys(nodes: Sequence[NodeProcess]) -> None:
    """The first call of a deletion removes nothing, so the other tests keep their records."""
    with grpc.insecure_channel(nodes[0].grpc) as channel:
        delete = partial(KVStub(channel).DeleteRange, timeout=TIMEOUT_S)
        for selection in {"prefix": b""}, {"range": {}}, {"filtered": {"prefix": b""}, "filter": '{"a":1}'}:
            assert refused(partial(delete, kv_pb2.DeleteRangeRequest(**selection)))[1].reason == "QUERY_INVALID"
            assert delete(kv_pb2.DeleteRangeRequest(**selection, whole_cluster=True)).count == 0
        everything = queries_pb2.DeleteByCriteriaRequest(criteria={"allow_scan": True})
        assert refused(partial(QueriesStub(channel).DeleteByCriteria, everything))[1].reason == "QUERY_INVALID"
