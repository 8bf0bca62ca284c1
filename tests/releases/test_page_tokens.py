"""Gateways of two releases continue each other's pages, and page and watch tokens outlast the upgrade (P14, P15)."""

import json
import os
import subprocess
import sys
from copy import copy
from itertools import cycle

import grpc
import pytest
from support.nodes import node_processes, running_nodes, wait_until
from support.releases import RELEASE_0_12, ROLLING_RELEASES

from ringhold import Client, RaiseFeatureLevel, Set
from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc, queries_pb2, queries_pb2_grpc

pytestmark = pytest.mark.exhaustive

RECORDS = 24
LIMITS = {f"RINGHOLD_LIMITS__PAGE_{name}_MAX": "3" for name in ("ITEMS", "COUNTED", "EXAMINED")}
ODD = '{"odd": {"$in": [3, 1]}}'
CRITERIA = {"filter": '{"n": {"$gte": 0}}', "prefix": b"a/"}
WHOLE = {"index": "by_n", "select": {}}
READS = [
    kv_pb2.ScanRequest(prefix=b"a/", descending=True),
    kv_pb2.ScanRequest(filtered={"prefix": b""}, filter=ODD),
    kv_pb2.ScanRequest(prefix=b"", count_only=True, segment={"number": 1, "total": 2}),
    kv_pb2.GetByIndexRequest(**WHOLE, descending=True),
    kv_pb2.GetByIndexRequest(index="by_n", filtered={}, filter=ODD, where=[WHOLE]),
    kv_pb2.GetByIndexRequest(**WHOLE, count_only=True),
    kv_pb2.GetByIndexRequest(**WHOLE, count_by_value=True),
    kv_pb2.ListIndexesRequest(),
    kv_pb2.DeleteMatchesRequest(query=WHOLE, whole_index=True, key_prefix=b"a/", dry_run=True),
    queries_pb2.QueryRequest(criteria=CRITERIA, order_by=["-n"]),
    queries_pb2.QueryRequest(criteria={"filter": ODD, "allow_scan": True}),
    queries_pb2.QueryRequest(criteria={"filter": '{"$or": [{"n": {"$in": [9, 3, 5]}}, {"n": 1}]}'}),
    queries_pb2.QueryRequest(criteria=CRITERIA, count_only=True),
    queries_pb2.AggregateRequest(criteria=CRITERIA),
    queries_pb2.AggregateRequest(
        criteria=CRITERIA, aggregation={"measures": [{"function": "FUNCTION_MAX", "field": "at"}]}
    ),
]


def changes(prefix):
    """Each changes half of the records under the prefix."""
    return [
        queries_pb2.PatchMatchesRequest(
            criteria={"filter": json.dumps({"n": {"$in": list(range(23, 11, -1))}}), "prefix": prefix},
            edits={"merge": b'{"seen": 1}'},
        ),
        kv_pb2.DeleteRangeRequest(filtered={"prefix": prefix}, filter='{"odd": {"$in": [2, 0]}}'),
        kv_pb2.DeleteMatchesRequest(
            query={"index": "by_n", "filtered": {}, "filter": ODD}, whole_index=True, key_prefix=prefix
        ),
    ]


def send(node, request, token=b""):
    request = copy(request)
    request.page_token = token
    with grpc.insecure_channel(node.grpc) as channel:
        stub = queries_pb2_grpc.QueriesStub if hasattr(request, "criteria") else kv_pb2_grpc.KVStub
        return getattr(stub(channel), type(request).__name__.removesuffix("Request"))(request, timeout=60)


def result(nodes, request, first=None):
    """The keys and the sum of all pages. Each goes to the next node."""
    gateways = cycle(nodes)
    pages = [first or send(next(gateways), request)]
    while pages[-1].next_page_token:
        assert len(pages) < 20 * RECORDS, request
        pages.append(send(next(gateways), request, pages[-1].next_page_token))
    assert len(pages) > 1, request
    keys = [each.key for page in pages for name in ("records", "matches") for each in getattr(page, name, ())]
    numbers = [getattr(page, "count", 0) for page in pages]
    numbers += [each.entries for page in pages for each in getattr(page, "indexes", ())]
    numbers += [page.examined for page in pages if hasattr(page, "parts")]
    return keys, sum(numbers)


def token_of_watch(release, node):
    """The token after one change, as the client and a node of the release give it."""
    program = f"""
import ringhold
with ringhold.Client({node.grpc!r}, timeout=60) as client, client.watch(prefix="watch") as watch:
    client.set("watched", "seen")
    next(iter(watch))
    print(watch.token.hex())
"""
    done = release.python("-c", program)
    assert done.stderr == ""
    return bytes.fromhex(done.stdout)


def upgrade(node):
    assert node.terminate() == 0
    node.release = None
    node.start()
    node.wait_until_ready()


@pytest.mark.parametrize("release", ROLLING_RELEASES.values(), ids=ROLLING_RELEASES)
def test_tokens_pass_between_the_releases(release, tmp_path):
    old, new = nodes = node_processes(tmp_path, 2, ["--partitions", "2"])
    old.environment = new.environment = LIMITS
    old.release = release
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        client.create_index("by_n", fields=["n"])
        values = [json.dumps({"n": n, "odd": n % 2, "at": f"2026-01-01T00:{n:02}:00Z"}) for n in range(RECORDS)]
        client.batch([Set(f"{at}/{n}", value) for at in "abcd" for n, value in enumerate(values)])
        for prefix, gateways in ((b"b/", [old, new]), (b"c/", [new, old])):
            assert [result(gateways, each)[1] for each in changes(prefix)] == [RECORDS // 2] * 3
        expected = [result([old], each) for each in READS]
        assert [result([new, old], each) for each in READS] == expected
        for node in nodes:
            with Client([node.grpc], timeout=60) as own:
                assert len(list(own.query(**CRITERIA, page_size=3))) == RECORDS

        watch_token = token_of_watch(release, old)
        client.delete("watched")
        begun = [(each, send(old, each)) for each in (*READS, *changes(b"d/"))]
        upgrade(old)
        client.admin.change(RaiseFeatureLevel())
        assert [result(nodes, *each) for each in begun] == [*expected, *[([], RECORDS // 2)] * 3]
        with client.watch(prefix="watch", token=watch_token) as watch:
            missed = next(iter(watch))
        assert (missed.kind.name, missed.key) == ("DELETE", b"watched")


def selective_changes(prefix):
    """The patch adds 1 to each record under the prefix. Then each delete finds a quarter of the records."""

    def criteria(wanted):
        return {"filter": json.dumps(wanted), "prefix": prefix, "allow_scan": True}

    whole = {"whole_index": True, "key_prefix": prefix}
    visit = {"kind": "EDIT_KIND_ADD", "path": "visits", "operand": b"1"}
    return [
        queries_pb2.PatchMatchesRequest(criteria=criteria({"n": {"$gte": 0}}), edits={"fields": [visit]}),
        kv_pb2.DeleteMatchesRequest(query={"index": "by_kind", "equals": b"one"}, key_prefix=prefix),
        queries_pb2.DeleteByCriteriaRequest(criteria=criteria({"n": {"$gte": 3 * RECORDS // 4}, "visits": 1})),
        kv_pb2.DeleteRangeRequest(filtered={"prefix": prefix}, filter='{"kind": "two", "visits": 1}'),
        kv_pb2.DeleteMatchesRequest(query={"index": "by_n", "filtered": {}, "filter": '{"visits": 1}'}, **whole),
    ]


def test_a_page_that_the_other_release_repeats_changes_its_records_once(tmp_path):
    """The pattern says which release gets each page first. The other repeats it, and its token is not used."""
    old, new = nodes = node_processes(tmp_path, 2, ["--partitions", "8"])
    old.environment = new.environment = LIMITS | {"RINGHOLD_LIMITS__PAGE_EXAMINED_MAX": "12"}
    old.release = RELEASE_0_12
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        client.create_index("by_n", fields=["n"])
        client.create_index("by_kind", fields=["kind"])
        kinds = ["one", "two", "three", "four"]
        for prefix, pattern in {b"a/": [old, new], b"b/": [new, old], b"c/": [new, new, old]}.items():
            values = [json.dumps({"n": n, "kind": kinds[4 * n // RECORDS], "visits": 0}) for n in range(RECORDS)]
            client.batch([Set(b"%b%d" % (prefix, n), value) for n, value in enumerate(values)])
            counts = []
            for request in selective_changes(prefix):
                gateways, token, count = cycle(pattern), None, 0
                while token != b"":
                    page = send(first := next(gateways), request, token or b"")
                    assert send(new if first is old else old, request, token or b"").count == page.count
                    token, count = page.next_page_token, count + page.count
                counts.append(count)
            assert counts == [RECORDS, *[RECORDS // 4] * 4]


COLLECTION_OF_0_12 = """
import datetime, sys, pydantic, ringhold

class Sale(pydantic.BaseModel):
    at: datetime.datetime

with ringhold.Client(sys.argv[1], timeout=60) as client:
    sales = client.collection(Sale, prefix="a/")
    print(sales.query({"at": {"$ne": datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)}}, allow_scan=True).count())
"""


def test_a_filter_borrows_from_indexes_only_once_no_gateway_is_of_0_12(tmp_path):
    """A query that has begun keeps its reading, and a collection of 0.12.0 still gets the times without an offset."""
    old, new = nodes = node_processes(tmp_path, 2, ["--partitions", "2"])
    old.environment = new.environment = LIMITS
    old.release = RELEASE_0_12
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        client.create_index("by_n", fields=["n:number"])
        values = [json.dumps({"n": str(n) if n % 2 else n, "at": "2026-01-01T00:00:00"}) for n in range(RECORDS)]
        client.batch([Set(f"a/{n}", value) for n, value in enumerate(values)])
        query = queries_pb2.QueryRequest(criteria=CRITERIA)
        assert [len(result(each, query)[0]) for each in ([old, new], [new, old])] == [RECORDS // 2] * 2
        begun = send(old, query)
        patch = kv_pb2.PatchRequest(key=b"a/0", merge=b'{"n":null}', condition={"matches": '{"n":-1}'})
        for node, refusal in ((old, "a condition is"), (new, "cluster upgrade")):  # neither ignores the filter
            with grpc.insecure_channel(node.grpc) as channel, pytest.raises(grpc.RpcError, match=refusal):
                channel.unary_unary("/ringhold.v1.KV/Patch")(patch.SerializeToString(), timeout=60)
        upgrade(old)
        client.admin.change(RaiseFeatureLevel())
        wait_until(lambda: all(len(result([node], query)[0]) == RECORDS for node in nodes), "both gateways borrow")
        assert [len(result(nodes, query, first)[0]) for first in (begun, None)] == [RECORDS // 2, RECORDS]
        done = RELEASE_0_12.python("-c", COLLECTION_OF_0_12, new.grpc)
        assert (done.stderr, done.stdout) == ("", f"{RECORDS}\n")


PAGE_OF_EACH_QUERY = """
import json, sys, pydantic, ringhold

class Ticket(pydantic.BaseModel):
    __indexes__ = (ringhold.Index("inbox", "tenant", "assignee", "-n"),)
    tenant: str
    n: int
    assignee: str | None = None

address, tokens = sys.argv[1], json.loads(sys.argv[2])
wanted = {"n": {"$in": [5, 3, 1, 0, 2, 4]}}
calls = [
    lambda **it: client.query(wanted, prefix="t/", allow_scan=True, **it),
    lambda **it: client.scan(prefix="t/", filter=wanted, **it),
    lambda **it: tickets.scan(filter=wanted, **it),
    lambda **it: tickets.shard("a").query({"assignee": None}, order_by="-n", **it),
]
pages = []
for call, token in zip(calls, tokens or [None] * len(calls)):
    with ringhold.Client(address, timeout=60) as client:  # each page is the first call of a client
        tickets = client.collection(Ticket, prefix="t/", shard_key="tenant")
        if tokens is None:
            tickets.ensure_indexes()
            tickets.shard("a").set_many((str(n), Ticket(tenant="a", n=n)) for n in range(6))
        page = call(limit=2, page_token=token)
        pages.append(([int(each.key[-1:]) for each in page], page.next_page_token))
print(json.dumps(pages))
"""


def page_of_each_query(release, node, tokens):
    environment = os.environ | (release.environment if release else {})
    command = [sys.executable, "-P", "-c", PAGE_OF_EACH_QUERY, node.grpc, json.dumps(tokens)]
    return json.loads(subprocess.check_output(command, env=environment, timeout=120))


def test_clients_of_both_releases_continue_each_others_pages(tmp_path):
    def numbers(*turns):
        found, tokens = [[], [], [], []], []
        for release, node in turns:
            pages = page_of_each_query(release, node, tokens)
            found = [earlier + page for earlier, (page, _) in zip(found, pages, strict=True)]
            tokens = [token for _, token in pages]
        return found

    old, new = nodes = node_processes(tmp_path, 2, ["--partitions", "2"])
    old.release = RELEASE_0_12
    expected = [[0, 1, 2, 3, 4, 5]] * 3 + [[5, 4, 3, 2, 1, 0]]
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        page_of_each_query(RELEASE_0_12, old, None)
        assert numbers((None, new), (RELEASE_0_12, old), (None, old)) == expected
        upgrade(old)
        client.admin.change(RaiseFeatureLevel())
        assert numbers((RELEASE_0_12, new), (None, old), (RELEASE_0_12, new)) == expected
