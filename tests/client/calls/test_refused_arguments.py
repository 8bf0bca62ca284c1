"""Arguments that are nearly always mistakes are refused, and each has a way to be meant literally."""

import time
from dataclasses import dataclass
from datetime import timedelta

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Compare, InvalidRequest, Patch, Set, Touch

YEAR_S = 365 * 86_400


@dataclass
class Note:
    n: int


@virtual_time
async def test_only_an_explicit_argument_empties_the_cluster():
    async with client_of(1) as client:
        await client.set_many({"a/1": '{"n": 1}', "b/1": '{"n": 1}', "b/2": '{"n": 2}', "c/1": "{}"})
        for records in client, client.with_codec("json"), client.collection(Note, prefix=""):
            for selection in {"prefix": ""}, {"start": ""}, {"prefix": "", "dry_run": True}:
                with pytest.raises(InvalidRequest, match="whole_cluster=True"):
                    await records.delete_range(**selection)
            with pytest.raises(InvalidRequest, match="whole_cluster=True"):
                await records.query({}, allow_scan=True).delete()
        with pytest.raises(InvalidRequest, match="either whole_cluster"):
            await client.delete_range(prefix="a/", whole_cluster=True)
        assert await client.namespace("a/").delete_range(prefix="") == 1
        assert await client.namespace("c/").query({}, allow_scan=True).delete() == 1
        assert await client.delete_range(whole_cluster=True, filter={"n": 2}) == 1
        assert await client.delete_range(whole_cluster=True) == 1


SELECTIONS = [
    lambda it, prefix: it.scan(prefix=prefix).exists(),
    lambda it, prefix: it.count(prefix=prefix),
    lambda it, prefix: it.query(prefix=prefix).exists(),
    lambda it, prefix: it.aggregate({}, prefix=prefix, allow_scan=True),
    lambda it, prefix: it.delete_range(prefix=prefix.encode(), dry_run=True),
    lambda it, prefix: it.patch_matches({}, {"n": 1}, prefix=prefix, allow_scan=True),
    lambda it, prefix: it.transaction(lambda txn: txn.query(prefix=prefix).count()),
    lambda it, prefix: it.watch(prefix=prefix),
    lambda it, prefix: it.watch(prefix),
]


@pytest.mark.long
@virtual_time
async def test_a_prefix_from_data_is_literal_and_only_an_index_or_a_deletion_needs_bytes():
    async with client_of(1) as client:
        view = client.namespace("v/")
        for records, prefix in (client, "a/*"), (view, "a:%"), (view, "v/"):
            await records.set(f"{prefix}1", "{}")
            for select in SELECTIONS:
                assert await select(records, prefix)
            with pytest.raises(InvalidRequest, match="pass it as bytes"):
                await records.create_index("new", fields=["n"], prefix=prefix)
            assert [bool(await records.delete(f"{prefix}1")), await records.delete(prefix)] == [True, 0]
        await view.create_index("new", fields=["n"], prefix=b"v/")
        for records in client, view:
            await records.set("a/*1", "{}")
            with pytest.raises(InvalidRequest, match="pass it as bytes"):
                await records.query({}, prefix="a/*", allow_scan=True).delete()
            assert await records.query({}, prefix=b"a/*", allow_scan=True).delete() == 1


@virtual_time
async def test_a_unix_time_is_a_ttl_only_as_a_timedelta():
    async with client_of(1) as client:
        notes, unix_time = client.collection(Note, prefix="n/"), time.time() + 60
        for write in (
            lambda ttl: client.set("n/1", '{"n": 1}', ttl=ttl),
            lambda ttl: client.batch([Touch("n/1", ttl)]),
            lambda ttl: client.transact().then(Patch("n/1", {"n": 2}, ttl=ttl, keep_ttl=False)).commit(),
            lambda ttl: notes.patch("1", {"n": 3}, ttl=ttl, keep_ttl=False),
            lambda ttl: notes.patch("1", {"n": 3}, ttl=ttl, upsert=True),
            lambda ttl: notes.query({}, allow_scan=True).patch_first({"n": 4}, ttl=ttl, keep_ttl=False),
        ):
            with pytest.raises(InvalidRequest, match="Unix time"):
                await write(unix_time)
            await write(timedelta(seconds=unix_time))
            assert (await client.get("n/1")).ttl_s == pytest.approx(unix_time, abs=60)
        await client.set("whole years", "", ttl=round(unix_time / YEAR_S) * YEAR_S)
        assert await notes.update("1", lambda note: Note(note.n + 1)) == Note(5)
        await client.delete("n/1")
        await notes.patch("1", {"n": 3}, ttl=timedelta(seconds=unix_time), upsert=True)
        assert (await client.get("n/1")).ttl_s == pytest.approx(unix_time, abs=60)


@virtual_time
async def test_a_record_is_no_value_and_a_failed_transaction_is_false():
    async with client_of(1) as client:
        view = client.with_codec("json")
        await view.set("a", 1)
        with pytest.raises(TypeError, match="whole Record"):
            await view.batch([Set("a", await view.get("a"))])
        assert [bool(await view.transact().when(Compare("a", value=each)).commit()) for each in (1, 2)] == [True, False]


@virtual_time
async def test_the_token_of_the_next_page_needs_the_page():
    async with client_of(1) as client:
        await client.set_many(dict.fromkeys("abc", "{}"))
        page = client.scan(limit=2, keys_only=True)
        assert await page.exists()
        with pytest.raises(InvalidRequest, match="iterate over the page first"):
            _ = page.next_page_token
        assert [key async for key in page] == [b"a", b"b"]
        assert [key async for key in client.scan(keys_only=True, page_token=page.next_page_token)] == [b"c"]
