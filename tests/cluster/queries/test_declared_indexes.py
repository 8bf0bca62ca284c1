"""Declared indexes through the client."""

from itertools import islice

import grpc
import pytest
from support.nodes import run_ringhold, wait_until

from ringhold import AsyncClient, ChangeRefused, Client, ClientConfig, Conflict, InvalidRequest, Set
from ringhold.api.client._core import page_calls
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.api.distributed_storage_engine_pb2_grpc import DistributedStorageEngineStub

pytestmark = pytest.mark.long


def test_an_index_is_built_maintained_and_dropped(shared_three):
    """A build reports bad records, succeeds once they are corrected, and leaves nothing behind when it is dropped."""
    with Client([node.grpc for node in shared_three], timeout=30) as client:
        view = client.namespace("declared/")
        client.batch([Set(f"declared/{n}", b'{"tags": ["t%d"]}' % (n % 2)) for n in range(300)])
        view.set("bad", b'{"tags": {}}', indexes={"declared_taken": "x"})
        with pytest.raises(ChangeRefused, match="explicit"):
            view.create_index("declared_taken", fields=["tags"])

        def build_names_the_record():
            """On a busy machine, the record's partition can answer too late. The error must then say so."""
            with pytest.raises(Conflict, match=r"declared/bad|did not answer") as refusal:
                view.create_index("declared_tag", fields=["tags"])
            return "declared/bad" in str(refusal.value)

        wait_until(build_names_the_record, "the error names the bad record")
        view.set("bad", b'{"tags": "t1"}')
        assert view.create_index("declared_tag", fields=["tags"]).state == "READY"
        assert len(list(client.find("declared_tag", "t1"))) == 151
        assert not view.get("1").indexes
        with pytest.raises(InvalidRequest, match="'declared_tag', field 'tags'"):
            view.set("1", b'{"tags": {}}')
        assert view.drop_index("declared_tag", wait=True)
        assert view.list_indexes() == []
        assert list(client.find("declared_tag", "t1", missing_ok=True)) == []


def test_every_kind_of_write_maintains_an_index(shared_three):
    """Transactions, the older contract and records that expire; watches and `explain` have the derived entries."""
    with Client([node.grpc for node in shared_three], timeout=30) as client:
        client.create_index("writes", prefix="{w}", fields=["a"])
        with client.watch(index=("writes", "x"), timeout=30) as watch:
            client.transact().then(Set("{w}1", '{"a": "x"}'), Set("{w}2", '{"a": "y"}', ttl=600)).commit()
            client.set("{w}1", '{"a": "y"}')
            changes = [(change.key, change.record.value) for change in islice(watch, 2)]
        assert changes == [(b"{w}1", b'{"a": "x"}'), (b"{w}1", b'{"a": "y"}')]
        with pytest.raises(InvalidRequest, match="'writes', field 'a'"):
            client.transact().then(Set("{w}3", '{"a": "y"}'), Set("{w}4", '{"a": {}}')).commit()
        good, bad = client.batch(
            [Set("{w}5", '{"a": "y"}', {"other": "o"}), Set("{w}6", '{"a": {}}')], raise_on_error=False
        )
        assert (good > 0, bad.reason) == (True, "RECORD_NOT_INDEXABLE")
        client.touch("{w}2", 900)
        client.set("{w}2", '{"a": ["y", "z"]}', keep_ttl=True)
        with grpc.insecure_channel(shared_three[0].grpc) as channel:
            legacy = DistributedStorageEngineStub(channel)
            legacy.Set(engine_pb2.SetRequest(key=b"{w}7", value=b'{"a": "y"}'))
            with pytest.raises(grpc.RpcError, match="takes no explicit entries"):
                legacy.Set(engine_pb2.SetRequest(key=b"{w}8", index="writes", index_value=b"y"))
            keys = legacy.GetByIndex(engine_pb2.GetByIndexRequest(index="writes", value=b"y")).keys
        assert keys == [b"{w}1", b"{w}2", b"{w}5", b"{w}7"]
        assert client.admin.explain("{w}5").indexes == {"other": [b"o"], "writes": [b"y"]}


def test_an_export_can_be_imported_under_the_same_definition(shared_three, tmp_path):
    """It has only the explicit entries."""
    endpoints, file = ("--endpoints", shared_three[0].grpc), str(tmp_path / "export.jsonl")
    with Client([node.grpc for node in shared_three], timeout=30) as client:
        client.create_index("exported", prefix="exported/", fields=["a"])
        client.set("exported/1", '{"a": "x"}', {"beside": "o"})
        assert run_ringhold("export", file, "--prefix", "exported/", *endpoints).returncode == 0
        client.delete("exported/1")
        imported = run_ringhold("import", file, *endpoints)
        assert imported.returncode == 0, imported.stderr
        assert [match.record.indexes for match in client.find("exported", "x")] == [{"beside": [b"o"]}]


async def test_a_view_of_the_asynchronous_client_has_only_its_own_indexes(shared_three):
    """Prefixes and the keys of failures are those within the view."""
    async with AsyncClient([node.grpc for node in shared_three], timeout=30) as client:
        view, other = client.namespace("async/"), client.namespace("other/")
        await view.set("p/bad", '{"a": {}}')
        with pytest.raises(Conflict):
            await view.create_index("async", prefix="p/", fields=["a"])
        (index,) = await view.list_indexes()
        assert (index.prefix, index.state, list(index.failures)) == (b"p/", "FAILED", [b"p/bad"])
        assert (await other.drop_index("async", wait=True), await view.drop_index("async", wait=True)) == (False, True)


@pytest.mark.parametrize("direct", [True, False])
async def test_both_clients_merge_the_shares_of_the_leaders(shared_three, monkeypatch, direct):
    """They get the results of a gateway, over both kinds of connection, and no derived entry."""
    merged, merge = [], page_calls.merge_partial_results
    monkeypatch.setattr(
        page_calls, "merge_partial_results", lambda *shares: merged.append(page := merge(*shares)) or page
    )
    endpoints, config = [node.grpc for node in shared_three], ClientConfig(direct=direct)
    with Client(endpoints, timeout=30, config=ClientConfig(ask_leaders=False)) as plain:
        plain.create_index("shares", prefix="shares/", fields=["a", "n"])
        plain.batch([Set(f"shares/{n}", b'{"a": "x", "n": %d}' % n, {"own": "o"}) for n in range(150)])
        expected = list(plain.find("shares", "x", descending=True))
    assert [each.record.indexes for each in expected] == [{"own": [b"o"]}] * 150
    with Client(endpoints, timeout=30, config=config) as client:
        while sum(map(bool, merged)) < 4:  # while leaders move, gateways answer
            matches = client.find("shares", "x", descending=True, page_size=40)
            assert (list(matches), matches.is_compound) == (expected, True)
            assert client.count_matches("shares", "x") == client.count(prefix="shares/") == 150
    async with AsyncClient(endpoints, timeout=30, config=config) as other:
        merged.clear()
        while sum(map(bool, merged)) < 4:
            assert [each async for each in other.find("shares", "x", descending=True, page_size=40)] == expected
            assert await other.count_matches("shares", "x") == 150


def test_the_original_service_finds_numbers_and_booleans(shared_three):
    """It returns each key once and in order, whichever type matches. Explicit entries match only their exact bytes."""
    with Client(shared_three[0].grpc, timeout=30) as client, grpc.insecure_channel(shared_three[1].grpc) as channel:
        service = DistributedStorageEngineStub(channel)

        def keys(index, value):
            return service.GetByIndex(engine_pb2.GetByIndexRequest(index=index, value=value)).keys

        client.create_index("untyped", prefix="untyped/", fields=["a"])
        records = client.namespace("untyped/").with_codec("json")
        for key, value in {"1": 36, "2": "36", "3": [36, "36"], "4": True, "5": "36.0"}.items():
            records.set(key, {"a": value}, {"untyped_explicit": value})
        assert keys("untyped", b"36") == [b"untyped/1", b"untyped/2", b"untyped/3"]
        assert keys("untyped", b"true") == [b"untyped/4"]
        assert keys("untyped_explicit", b"36") == [b"untyped/2", b"untyped/3"]
        assert keys("untyped_explicit", b"true") == keys("untyped", b"\xff\x00") == []
