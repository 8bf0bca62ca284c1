"""`batch` takes more than one request can hold."""

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import BatchFailed, Delete, Get, Increment, InvalidRequest, RingholdError, Set
from ringhold.api.client._core.long_batch import LongBatch
from ringhold.node.state.raft.support import Support

pytestmark = pytest.mark.long


@virtual_time
async def test_a_repeated_long_batch_applies_each_write_once_and_in_order():
    """Its first two chunks are equal, and its id has the maximum length."""
    async with client_of() as client:
        increments = [Increment("n")] * 2_001
        for _ in range(2):
            assert await client.namespace("v/").batch(increments, request_id=b"i" * 64) == list(range(1, 2_002))
        with pytest.raises(TypeError):
            await client.batch([Increment("v/n")] * 1_000 + ["no operation"])
        assert await client.increment("v/n") == 2_002


@virtual_time
async def test_a_batch_within_raised_limits_stays_whole():
    """Earlier clients send it whole, so its write has the batch's id, and it may have anchors."""
    async with client_of(batch_operations_max=2_000) as client:
        reads = [Get("n")] * 1_000
        partition = (await client.admin.explain("n")).partition
        anchor = (await client.admin.topology()).partitions[partition].log_time_ms
        await client.batch([Increment("n", anchor=anchor)], request_id=b"id")
        for write in (Increment("n"), Increment("n", anchor=anchor)):
            assert (await client.batch([*reads, write], request_id=b"id"))[-1] == 1
        assert await client.increment("n") == 2


@virtual_time
async def test_a_batch_is_cut_by_its_size():
    """Index values that can be iterated only once are kept."""
    async with client_of() as client:
        assert await client.count() == 0
        results = await client.batch(Set(str(number), bytes(160_000), {"tag": iter("a")}) for number in range(21))
        assert [type(each) for each in results] == [int] * 21
        assert await client.count_matches("tag", "a") == 21


@virtual_time
async def test_a_cut_batch_is_not_repeated_whole_after_the_limits_were_raised(monkeypatch):
    """Its chunks had other ids, so their writes would be applied again. They fill two commands."""
    async with client_of(batch_operations_max=2_000) as client:
        operations = [*[Get("n")] * 1_000, *[Increment("n", ttl=600)] * 97]
        with monkeypatch.context() as earlier:
            earlier.setattr(LongBatch, "_may_fit", lambda *_: False)
            await client.batch(operations, request_id=b"id")
        results = await client.batch(operations, request_id=b"id", raise_on_error=False)
        assert {each.reason for each in results[1_000:]} == {"REQUEST_ID_REUSED"}
        assert (await client.batch(operations, request_id=b"another"))[-1] == 2 * 97
        assert (await client.get("n")).ttl_s


@virtual_time
async def test_a_changed_list_under_the_same_id_repeats_no_write():
    """The keys differ, so that only the id orders the commands of their partition."""
    async with client_of() as client:
        writes = [Increment(f"{{n}}{number}") for number in range(98)]
        reads = [Get("n")] * 1_000
        await client.batch([*writes, *reads], request_id=b"id")
        for before in ([], [Increment("{n}own", request_id=b"own")]):
            results = await client.batch([*before, *writes], request_id=b"id", raise_on_error=False)
            assert {each.reason for each in results[-98:]} == {"REQUEST_ID_REUSED"}
        with pytest.raises(RingholdError, match="used for another batch"):
            await client.batch([writes[0], *reads, *writes[1:]], request_id=b"id", raise_on_error=False)
        assert await client.increment("{n}97") == 2


@virtual_time
async def test_a_write_with_its_own_id_keeps_its_outcome_if_the_id_of_the_batch_is_reused():
    async with client_of() as client:
        own = Increment("{n}own", request_id=b"id/own")
        assert await client.batch([Increment("{n}"), own], request_id=b"id") == [1, 1]
        results = await client.batch(
            [Increment("{n}"), own, *[Increment("{n}")] * 96], request_id=b"id", raise_on_error=False
        )
        assert results.pop(1) == 1
        assert {each.reason for each in results} == {"REQUEST_ID_REUSED"}


@virtual_time
async def test_a_long_batch_of_deletes_with_an_id_works_on_a_full_disk(monkeypatch):
    """Its marker needs no space, deletes nothing, and still uses up the id."""
    async with client_of() as client:
        await client.batch([Set("kept", "1"), Set("gone", "1")])
        monkeypatch.setattr(Support, "is_disk_full", property(lambda _: True, lambda *_: None), raising=False)
        with pytest.raises(RingholdError, match="disk is full"):
            await client.set("new", "1")
        operations = [Delete("kept", if_version=12_345), *[Get("kept")] * 999, Delete("gone")]
        await client.batch(operations, request_id=b"id", raise_on_error=False)
        assert [each is not None for each in await client.get_many(["kept", "gone"])] == [True, False]
        (refused,) = await client.batch(operations[-1:], request_id=b"id", raise_on_error=False)
        assert refused.reason == "REQUEST_ID_REUSED"


@virtual_time
async def test_a_whole_batch_is_not_repeated_in_chunks(monkeypatch):
    """The limits have been lowered since."""
    async with client_of(batch_operations_max=2_000) as client:
        operations = [*[Get("n")] * 1_000, Increment("n")]
        await client.batch(operations, request_id=b"id")
        monkeypatch.setattr(LongBatch, "_may_fit", lambda *_: False)
        with pytest.raises(RingholdError, match="under other batch limits"):
            await client.batch(operations, request_id=b"id")
        assert await client.increment("n") == 2


@pytest.mark.parametrize("key", ["", "{n}" + "k" * 10_000, "k" * 10_000, "k" * 3_200_000], ids=len)
@virtual_time
async def test_an_invalid_key_fails_only_its_operation_in_a_batch_with_markers(key):
    """The id is still used up in the partitions of the other writes."""
    async with client_of() as client:
        operations = [Increment(key), *[Get("n")] * 999, Increment("n")]
        for _ in range(2):
            refused, *_, number = await client.batch(operations, request_id=b"id", raise_on_error=False)
            assert (type(refused), number) == (InvalidRequest, 1)
        (reused,) = await client.batch(operations[-1:], request_id=b"id", raise_on_error=False)
        assert reused.reason == "REQUEST_ID_REUSED"


@virtual_time
async def test_an_invalid_key_fails_only_its_operation_in_a_batch_that_stays_whole():
    async with client_of(batch_operations_max=2_000) as client:
        operations = [Increment("k" * 10_000), *[Get("n")] * 999, Increment("n")]
        for _ in range(2):
            refused, *_, number = await client.batch(operations, request_id=b"id", raise_on_error=False)
            assert (refused.reason, number) == ("KEY_TOO_LARGE", 1)


@virtual_time
async def test_a_long_set_many_keeps_the_order_of_its_results_and_of_each_key():
    """It is sent in another order."""
    async with client_of() as client:
        pairs = [(str(number * 7 % 500), str(number)) for number in range(1_200)]
        pairs[3] = ("large", "x" * (2**20 + 1))
        with pytest.raises(BatchFailed) as failure:
            await client.set_many(pairs)
        assert (list(failure.value.errors), list(failure.value.errors_by_key)) == ([3], ["large"])
        last = {key: (value, version) for (key, value), version in zip(pairs, failure.value.results, strict=True)}
        del last["large"]
        assert {each.key.decode(): (each.value.decode(), each.version) async for each in client.scan()} == last
