"""The data API through both clients, on real nodes."""

import asyncio
import json
import pickle
import re
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from support.nodes import NodeProcess, metrics_of, run_ringhold, wait_until

from ringhold import (
    AsyncClient,
    Client,
    Compare,
    ConditionNotMet,
    Conflict,
    Delete,
    Get,
    Increment,
    InvalidRequest,
    KeyNotFound,
    Record,
    Set,
    Touch,
)

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[3]
GUIDES = (
    "records",
    "transactions",
    "indexes",
    "queries",
    "models",
    "schema-migrations",
    "patches",
    "shard-keys",
    "watches",
    "recipes",
    "retries",
    "import-and-export",
    "other-languages",
)
PAGES = (
    ROOT / "README.md",
    ROOT / "docs" / "reference" / "python.md",
    *(ROOT / "docs" / "guide" / f"{name}.md" for name in GUIDES),
    ROOT / "docs" / "reference" / "query-language.md",
    ROOT / "docs" / "reference" / "query-planning.md",
)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_the_guide_prints_what_it_says(
    page: Path,
    tmp_path: Path,
    shared_three: Sequence[NodeProcess],
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each of its programs runs, and each `print` is followed by its output as a comment."""
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", shared_three[0].grpc)
    markdown = page.read_text().replace('Client.local("./', f'Client.local("{tmp_path}/')
    markdown = markdown.replace("127.0.0.1:50053", shared_three[1].grpc)
    blocks = re.findall(r"^```python\n(.*?)^```", markdown, re.DOTALL | re.MULTILINE)
    programs = [block for block in blocks if "from ringhold" in block]  # the others quote examples/patterns
    assert programs
    for program in programs:
        exec(program.replace("127.0.0.1:50051", shared_three[0].grpc), {})
        assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", program)


def test_records_expire(shared_three: Sequence[NodeProcess]) -> None:
    """With their index entries. TTLs work in batches, too, and the command line shows them."""
    with Client([node.grpc for node in shared_three]) as client:
        sets = [Set(key, "v", {"kind": "ttl"}, ttl=0.05) for key in ("short", "long")]
        _, version, touched, missing = client.batch(
            [*sets, Touch("long", 3_600), Touch("missing", 1)], raise_on_error=False
        )
        assert touched == version
        assert isinstance(missing, KeyNotFound)
        wait_until(lambda: not client.exists("short"), "the record has expired")
        (match,) = client.find("kind", "ttl")
        assert match.record.ttl_s == pytest.approx(3_600, abs=200)
        with pytest.raises(KeyNotFound, match="'short'"):
            client.touch("short", 1)
    assert "expires in" in run_ringhold("get", "long", "-o", "table", "--endpoints", shared_three[0].grpc).stdout


async def test_concurrent_transactions_lose_no_update(shared_three: Sequence[NodeProcess]) -> None:
    """Each compares a value and replaces it, or reads the present one."""

    async def append(client: AsyncClient, letter: bytes) -> None:
        value = b""
        while True:
            transaction = client.transact().when(Compare("word", value=value)).then(Set("word", value + letter))
            (found,) = (await transaction.otherwise(Get("word")).commit()).results
            if not isinstance(found, Record):
                return
            value = found.value

    async with AsyncClient([node.grpc for node in shared_three]) as client:
        await client.set("word", "")
        await asyncio.gather(*(append(client, bytes([letter])) for letter in b"abcdefgh"))
        assert bytes(sorted((await client.get("word")).value)) == b"abcdefgh"


@pytest.mark.parametrize(("codec", "value"), [("bytes", b"\xff"), ("text", "ö"), (json, [None]), ("msgpack", {1: b""})])
def test_a_view_stays_in_its_namespace(codec: Any, value: Any, shared_three: Sequence[NodeProcess]) -> None:
    """Also with an open range, in an index, and in a watch."""
    with Client(shared_three[0].grpc, timeout=timedelta(seconds=20)) as client:
        view = client.with_codec(codec).namespace("n", require_separator=False).namespace("s/")
        watches = view.watch(), view.watch(index=("ns", 1)), view.watch("b")
        client.batch([Set(key, b"\xc1", {"ns": 1}) for key in ("ns.", "ns0")])
        view.set("b", value, {"ns": 1})
        assert [next(each).record for each in watches] == [view.get("b")] * 3
        view.set("a", value, {"ns": 1})
        assert [(each.key, each.value) for each in view.scan(start="b")] == [(b"b", value)]
        assert list(view.keys(end="b")) == [each.key for each in view.find("ns", 1, limit=1)] == [b"a"]
        assert view.get_many(["a", "c"]) == [view.get("a"), view.get("c", default=None)]
        with pytest.raises(InvalidRequest, match="delete_range takes either"):
            view.delete_range()
        assert (view.count(), view.delete_range(start=""), client.count(prefix="ns")) == (2, 2, 2)
        with pytest.raises(InvalidRequest, match="not 'pickle'"):
            client.with_codec(pickle)


async def test_concurrent_updates_lose_nothing(shared_three: Sequence[NodeProcess]) -> None:
    """One of them creates the record. The others keep its TTL and its index entries."""
    async with AsyncClient(shared_three[0].grpc, timeout=120) as client:
        lists = client.with_codec("json")
        await lists.update("list", lambda old: old, default=[], ttl=3_600, indexes={"owner": [7, "ada"]})
        await asyncio.gather(*(lists.update("list", lambda old, new=new: [*old, new], ttl=1) for new in range(12)))
        record = await lists.get("list")
        assert (sorted(record.value), record.decoded_indexes) == (list(range(12)), {"owner": [7, "ada"]})
        assert record.ttl_s == pytest.approx(3_600, abs=300)
        await asyncio.gather(*(client.update("new", lambda old: old + b"x", default=b"") for _ in range(4)))
        assert (await client.get("new")).value == b"xxxx"


def test_an_update_meets_other_writers(shared_three: Sequence[NodeProcess]) -> None:
    """It keeps a TTL that was given after its read, fails without a change, and ends although it always conflicts."""
    with Client(shared_three[0].grpc, timeout=60) as client:
        view = client.namespace("update/").with_codec("json")
        view.set("k", {"n": 1}, {"n": 1})
        new = view.update("k", lambda old: {"n": old["n"] + bool(view.touch("k", 3_600))}, indexes=lambda new: new)
        assert (new, view.get("k").decoded_indexes) == ({"n": 2}, {"n": [2]})
        assert view.get("k").ttl_s is not None
        with pytest.raises(TypeError, match="must return the new value"):
            view.update("k", lambda old: old.clear())
        with pytest.raises(KeyNotFound):
            view.update("absent", lambda old: old)
        assert [(each.key, each.value) for each in view.scan()] == [(b"k", new)]


def test_an_update_that_always_conflicts_ends(shared_three: Sequence[NodeProcess]) -> None:
    """Its function writes the key itself."""
    with Client(shared_three[0].grpc) as client, pytest.raises(ConditionNotMet):
        client.update("endless", lambda _: str(client.set("endless", "")), default=None, timeout=5)


def test_a_view_has_batches_transactions_and_counts(shared_three: Sequence[NodeProcess]) -> None:
    """Keys and values are converted in both directions, and the matches of other namespaces are not counted."""
    with Client(shared_three[0].grpc, timeout=60) as client:
        view = client.namespace("{shop}/").with_codec("json")
        client.batch([Set("outside", "", {"shop": 1}), Set("{shop}/garbage", b"{")])
        view.batch([Set("a", {"n": 1}, {"shop": 1}, ttl=3_600), Set("b", [2], {"shop": 1}), Increment("n", ttl=3_600)])
        view.batch([Set("a", {"n": 2}, {"shop": 1}, keep_ttl=True), Delete("b")])
        a, b, garbage, n = view.batch([Get("a"), Get("b"), Get("garbage"), Get("n")], raise_on_error=False)
        assert (a.key, a.value, n.value, type(b), type(garbage)) == (b"a", {"n": 2}, 1, KeyNotFound, InvalidRequest)
        assert None not in (a.ttl_s, n.ttl_s)
        assert (view.count_matches("shop", 1), client.with_codec("json").count_matches("shop", 1)) == (1, 2)
        swap = view.transact().when(Compare("a", value={"n": 2}), Compare("b", exists=False))
        swap.then(Set("a", None, keep_ttl=True)).otherwise(Get("a"), Get("b"))
        first, second = swap.commit(), swap.commit()
        a, b = second.results
        assert (first.succeeded, second.succeeded, a.key, a.value, b) == (True, False, b"a", None, None)
        assert a.ttl_s is not None


@pytest.mark.parametrize("selection", [{"prefix": ""}, {"index": ("present", 1)}, {"key": "a"}], ids=str)
def test_a_watch_begins_with_the_present_records(shared_three: Sequence[NodeProcess], selection: Any) -> None:
    """A key that changes before they are read never goes back, and the token is empty until it is exact."""
    with Client(shared_three[0].grpc, timeout=60) as client:
        view = client.namespace(f"present {list(selection)}/").with_codec("json")
        view.batch([Set(key, 0, {"present": 1}) for key in "abc"])
        watch = view.watch(**selection, with_present=True)
        view.batch([Set("a", 1, {"present": 1}), Set("a", 2, {"present": 1})])
        assert watch.token == b""
        expected = [(b"a", 2), (b"b", 0), (b"c", 0)][: 1 if "key" in selection else 3]
        assert [(each.key, each.record.value) for each in iter(watch.poll, None)] == expected
        view.delete("a")
        deleted = next(watch)
        assert (deleted.kind, deleted.key) == ("delete", b"a")
        version = view.set("a", 3, {"present": 1})
        assert next(view.watch(**selection, token=watch.token, with_present=True)).version == version


def test_a_mapping_behaves_like_a_dictionary(shared_three: Sequence[NodeProcess]) -> None:
    """Whatever bytes its keys have."""
    with Client(shared_three[0].grpc) as client:
        mapping = client.mapping("map/", "json")
        client.set(b"map/\xff", "0")
        mapping.update(a=1, b=2)
        del mapping["b"]
        assert mapping.setdefault("c", 3) == 3
        assert mapping == dict(mapping) == {"a": 1, "c": 3, "\udcff": 0}
        assert (list(mapping.values()), "b" in mapping, mapping.pop("b", 7)) == ([1, 3, 0], False, 7)
        for access in (mapping.__getitem__, mapping.__delitem__, mapping.pop):
            with pytest.raises(KeyError):
                access("b")
        mapping.clear()
        assert not mapping


async def test_concurrent_swaps_return_each_value_once(shared_three: Sequence[NodeProcess]) -> None:
    """They are not coalesced into a batch, which would refuse them."""
    async with AsyncClient(shared_three[0].grpc) as client:
        swaps = await asyncio.gather(*(client.increment("swapped", return_previous=True) for _ in range(30)))
        assert sorted(int(each.previous.value) for each in swaps if each.previous) == list(range(1, 30))


async def test_the_watches_of_a_client_share_a_stream(shared_three: Sequence[NodeProcess]) -> None:
    """There are more of them than a connection has streams. Closing or dropping them frees the node."""

    def counts() -> list[int]:
        pages = "".join(map(metrics_of, shared_three))
        names = ("watchers", "watch_streams")
        return [sum(map(int, re.findall(rf"^ringhold_{name} (\d+)", pages, re.MULTILINE))) for name in names]

    async with AsyncClient(shared_three[0].grpc) as client:
        watches = await asyncio.gather(*(client.watch("crowd") for _ in range(300)))
        await asyncio.to_thread(wait_until, lambda: counts() == [300, 1], "all watches are on one stream")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await anext(watches[0])
        version = await client.set("crowd", "v")
        assert {each.version for each in await asyncio.gather(*map(anext, watches))} == {version}
        watches[0].close()
        del watches[1:]
        await asyncio.to_thread(wait_until, lambda: counts() == [0, 0], "all watches have ended")
        reader = asyncio.ensure_future(anext(await client.watch("crowd")))
    with pytest.raises(ValueError, match="closed"):
        await reader


async def test_tasks_take_turns_with_a_lock(shared_three: Sequence[NodeProcess]) -> None:
    """A holder that is cancelled releases it. One that has lost it is told."""

    async def add_one() -> None:
        async with client.lock("turns", ttl=600):
            await client.set("sum", str(int((await client.get("sum")).value) + 1))

    async def hold() -> None:
        async with client.lock("turns", ttl=600):
            is_held.set()
            await asyncio.Event().wait()

    async with AsyncClient(shared_three[0].grpc) as client:
        await client.set("sum", "0")
        is_held, holder = asyncio.Event(), asyncio.create_task(hold())
        await is_held.wait()
        assert not await client.lock("turns").acquire(wait=0.2)
        holder.cancel()
        await asyncio.gather(*(add_one() for _ in range(6)))
        assert (await client.get("sum")).value == b"6"
        with pytest.raises(Conflict, match="was lost"):
            async with client.lock("turns"):
                await client.delete("turns")


async def test_locks_are_renewed(shared_three: Sequence[NodeProcess]) -> None:
    """By a thread and by a task. They outlast a later record of their partition with the same TTL."""
    async with AsyncClient(shared_three[0].grpc) as client, client.lock("{r}task", ttl=4):
        with Client(shared_three[0].grpc) as blocking, blocking.lock("{r}thread", ttl=4):
            window = client.rate_limiter("{r}window", limit=1, per=4)
            assert [await window.acquire(), await window.acquire()] == [True, True]
