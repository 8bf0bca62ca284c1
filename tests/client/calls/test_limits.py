"""Input beyond a limit of docs/reference/limits.md is refused with that limit and its key, and fails nothing else."""

import asyncio
import json
import tracemalloc
from dataclasses import dataclass
from typing import Any

import pydantic
import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import BatchFailed, Codec, Compare, Delete, Get, InvalidRequest, Patch, RingholdError, Set

pytestmark = pytest.mark.long

KIB, MIB = 2**10, 2**20


def nested(depth, wrap=lambda inner: {"a": inner}):
    value = {"a": 1}
    for _ in range(depth):
        value = wrap(value)
    return value


BEYOND_LIMITS = {
    "key": (lambda: Set("culprit" + "k" * 4 * KIB, "v"), "4096"),
    "key to read": (lambda: Get("culprit" + "k" * 4 * KIB), "4096"),
    "key beyond the client's limit": (lambda: Delete("culprit" + "k" * 9 * MIB), "4096"),
    "value": (lambda: Set("culprit", bytes(MIB + 1)), "1048576"),
    "value beyond a batch": (lambda: Set("culprit", bytes(3 * MIB + 1)), "1048576"),
    "value beyond a message": (lambda: Set("culprit", bytes(5 * MIB)), "1048576"),
    "value beyond the client's limit": (lambda: Set("culprit", "v" * 9 * MIB), "1048576"),
    "patch": (lambda: Patch("culprit", {"a": "v" * MIB}), "1048576"),
    "index name": (lambda: Set("culprit", "v", {"n" * 129: "v"}), "128"),
    "index entries": (lambda: Set("culprit", "v", {"n": range(33)}), "32"),
    "index entries beyond a request's fields": (lambda: Set("culprit", "v", {"n": range(65_000)}), "32 index entries"),
    "index value": (lambda: Set("culprit", "v", {"n": "v" * (KIB + 1)}), "1024"),
    "depth of a patch": (lambda: Patch("culprit", nested(65)), "64"),
    "depth beyond Python's": (lambda: Patch("culprit", nested(20_000)), "64"),
    "additions": (lambda: Patch("culprit", add={f"f{number}": 1 for number in range(65)}), "64"),
    "edits": (lambda: Patch("culprit", append={f"f{number}": [1] for number in range(65)}), "64"),
    "added number": (lambda: Patch("culprit", add={"n": 10**101 + 1}), "100"),
}


@virtual_time
async def test_an_operation_beyond_a_limit_fails_alone_at_any_position():
    async with client_of() as client:
        for name, (operation_of, limit) in BEYOND_LIMITS.items():
            for position, request_id in enumerate((None, name.encode(), None)):
                operations = [Set("a", "1"), Set("b", "2")]
                operations.insert(position, operation_of())
                results = await client.batch(operations, request_id=request_id, raise_on_error=False)
                error = results.pop(position)
                assert [type(each) for each in (error, *results)] == [InvalidRequest, int, int], name
                assert limit in error.message, name
                assert error.message.count("'culprit") == 1, name


@virtual_time
async def test_a_single_write_and_a_transaction_name_the_limit_and_the_key():
    async with client_of() as client:
        for size in (MIB + 1, 5 * MIB, 9 * MIB):
            with pytest.raises(InvalidRequest, match="1048576") as refused:
                await client.set("culprit", bytes(size))
            assert (refused.value.reason, "'culprit'" in refused.value.message) == ("VALUE_TOO_LARGE", True)
        with pytest.raises(InvalidRequest, match=r"1048576.*'culprit'"):
            await client.transact().then(Set("a", "1"), Set("culprit", bytes(MIB + 1))).commit()
        with pytest.raises(InvalidRequest, match="the default limit is 3,145,728"):
            await client.transact().then(*[Set("a", bytes(MIB))] * 9).commit()
        with pytest.raises(InvalidRequest, match=r"'culprit.*4096"):
            await client.get("culprit" + "k" * 5 * MIB)


@virtual_time
async def test_a_limit_that_only_the_partition_can_check_names_the_key_once():
    async def in_transaction(txn):
        txn.set("a", "1")
        txn.set("culprit", unindexable)

    unindexable = json.dumps({"name": "v" * 2 * KIB})
    async with client_of(value_bytes_max=4 * KIB) as client:
        await client.create_index("by_name", fields=["name"], prefix="")
        await client.set("culprit", json.dumps({"a": "v" * 3 * KIB}))
        for write, limit in ((Set("culprit", unindexable), "1024"), (Patch("culprit", {"b": "v" * 3 * KIB}), "4096")):
            errors = [(await client.batch([Set("a", "1"), write], raise_on_error=False))[1]]
            calls = [
                client.transact().then(Set("a", "1"), write).commit(),
                client.transact().when(Compare("b", exists=True)).then(Get("b")).otherwise(write).commit(),
            ]
            if isinstance(write, Set):
                calls += [client.set(write.key, write.value), client.transaction(in_transaction)]
            else:
                calls += [client.patch(write.key, write.merge, return_record=each) for each in (False, True)]
                calls += [client.query({"a": {"$exists": True}}, allow_scan=True).patch_first(write.merge)]
            errors += await asyncio.gather(*calls, return_exceptions=True)
            assert [(limit in str(each), str(each).count("'culprit'")) for each in errors] == [(True, 1)] * len(errors)


@virtual_time
async def test_a_value_within_raised_limits_is_sent():
    async with client_of(value_bytes_max=5 * MIB, batch_bytes_max=6 * MIB, message_bytes_max=6 * MIB) as client:
        await client.set("a", bytes(5 * MIB))
        await client.set_many({"b": bytes(5 * MIB), "c": bytes(5 * MIB)})
        assert await client.count() == 3


@virtual_time
async def test_a_wrong_argument_in_a_batch_names_its_key_and_sends_nothing():
    async with client_of() as client:
        for ttl, kind in ((-5, InvalidRequest), (101 * 365 * 86_400, InvalidRequest), ("5", TypeError)):
            with pytest.raises(kind, match="for the key 'culprit'"):
                await client.batch([Set("a", "1"), Set("culprit", "1", ttl=ttl)])
        assert await client.count() == 0


@pytest.mark.parametrize("unit", [b"v", "v"])
@virtual_time
async def test_a_value_that_fits_no_message_is_not_copied(unit):
    async def in_transaction(txn):
        txn.set(b"k", bytes_value)

    value, bytes_value = unit * 16 * MIB, bytes(16 * MIB)
    async with client_of() as client:
        await client.count()
        calls = [
            lambda: client.set("k", value),
            lambda: client.patch("k", value),
            lambda: client.set_many({"k": value}),
            lambda: client.batch([Set("k", value)]),
            lambda: client.transact().then(Set("k", value)).commit(),
            lambda: client.transact().when(Compare("k", value=value)).commit(),
            lambda: client.transaction(in_transaction),
        ]
        tracemalloc.start()
        try:
            for call in calls:
                with pytest.raises((InvalidRequest, BatchFailed), match=r"the value of 'k' has 16777216 .* 1048576"):
                    await call()
            assert tracemalloc.get_traced_memory()[1] < 8 * MIB
        finally:
            tracemalloc.stop()


@dataclass
class Plain:
    a: Any = None
    items: list[Any] | None = None


class Validated(pydantic.BaseModel):
    a: Any = None
    items: list[Any] | None = None


def deep_calls(space, value, wanted):
    """Each way to pass a value, a patch or a filter to a view or a collection."""
    yield "patch", lambda: space.patch("k", {"a": value})
    yield "upsert", lambda: space.patch("new", {"a": value}, upsert=True)
    for edit in ("append", "add_missing", "remove"):
        yield edit, lambda edit=edit: space.patch("k", **{edit: {"items": [value]}})
    yield "maximum", lambda: space.patch("k", maximum={"a": value})
    yield "remove_where", lambda: space.patch("k", remove_where={"items": wanted})
    yield "txn.patch", lambda: space.transaction(lambda txn: txn.patch("k", {"a": value}))
    yield "patch_matches", lambda: space.patch_matches({}, {"a": value}, allow_scan=True)
    for given in (wanted, {"a": value}, {"a": {"$in": [value]}}):
        yield "query", lambda given=given: space.query(given, allow_scan=True).count()
        yield "count", lambda given=given: space.count(filter=given)
        yield "aggregate", lambda given=given: space.aggregate({}, filter=given, allow_scan=True)
        yield "delete_range", lambda given=given: space.delete_range(prefix="", filter=given)
        yield "filter of patch_matches", lambda given=given: space.patch_matches(given, {"a": 1}, allow_scan=True)


@pytest.mark.ci_variants("objects-20000", "arrays-400")
@pytest.mark.parametrize("depth", [400, pytest.param(900, marks=pytest.mark.exhaustive), 20_000])
@pytest.mark.parametrize("wrap", [lambda inner: {"a": inner}, lambda inner: [inner]], ids=["objects", "arrays"])
@virtual_time
async def test_no_depth_raises_a_recursion_error(depth, wrap):
    """A value may be stored, if it can be encoded."""
    value, wanted = nested(depth, wrap), nested(depth, lambda inner: {"$and": [inner]})
    failed = []
    async with client_of() as client:
        view = client.namespace("v/")
        spaces = [
            (view.with_codec("json"), dict),
            (view.with_codec("msgpack"), dict),
            (view.with_codec(Codec.json(Plain)), Plain),
            (view.collection(Plain), Plain),
            (view.collection(Validated, prefix=""), Validated),
        ]
        for space, kind in spaces:

            async def set_in_transaction(txn, kind=kind):
                await txn.get("k")
                txn.set("k", kind(a=value))

            async def read_stored(space=space):
                await view.set("k", b'{"a":' * depth + b"1" + b"}" * depth)
                await space.update("k", lambda found: found)

            writes = [
                ("set", lambda space=space, kind=kind: space.set("k", kind(a=value))),
                ("update", lambda space=space, kind=kind: space.update("k", lambda _: kind(a=value))),
                ("txn.set", lambda space=space, write=set_in_transaction: space.transaction(write)),
                ("read", read_stored),
            ]
            for name, call in (*writes, *deep_calls(space, value, wanted)):
                await space.set("k", kind(a=1, items=[1]))
                try:
                    await call()
                except RecursionError:
                    failed.append((space.codec, kind, name))
                except RingholdError, ValueError, TypeError:
                    continue
    assert not failed
