"""The checkpointer and the store for LangGraph. tests/external/integrations has LangGraph's own tests, and real graphs.

LangGraph is imported by the fixtures, so that only the process which runs these tests pays for it.
"""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from ringhold import Client, InvalidRequest, Unavailable

pytestmark = pytest.mark.long

MIB = 1024 * 1024
ODD_NAMES = ("", "a", "a/b", "a%2Fb", "{a}", "}", "\0", "Köln|🙂", "#", "x" * 5_000, "x" * 5_001)


@pytest.fixture
def saver_of():
    from ringhold.integrations.langgraph import RingholdSaver

    return RingholdSaver


@pytest.fixture
def store_of():
    from ringhold.integrations.langgraph import RingholdStore

    return RingholdStore


class CountingClient(Client):
    """Counts the records that its queries return."""

    found = 0

    def find(self, *arguments, **options):
        def counted(match):
            self.found += 1
            return match

        return super().find(*arguments, **options)._converted(counted)


class FailingClient(Client):
    """Writes chunks, but loses the cluster before the record that names them."""

    def set(self, *_arguments, **_options):
        raise Unavailable("NO_QUORUM", "the cluster is gone")


def config(thread="t", namespace="", **more):
    return {"configurable": {"thread_id": thread, "checkpoint_ns": namespace, **more}}


def put(saver, parent, name, values=None, **metadata):
    checkpoint = {"v": 4, "id": name, "channel_values": values or {}, "channel_versions": {"log": 1}}
    return saver.put(parent, checkpoint, metadata, {})


def ids(checkpoints):
    return [each.checkpoint["id"] for each in checkpoints]


def test_large_checkpoints_are_whole_or_absent(ringhold_client, saver_of):
    """States and writes above the limits of a value and a batch are stored, copied and deleted without a rest."""
    saver, state = saver_of(ringhold_client), random.Random(1).randbytes(3 * MIB + 1)
    first = put(saver, config(), "1", {"file": state})
    saver.put_writes(first, [("file", state[: MIB + 1])], "task")
    saver.put_writes(first, [("file", b"repeated"), ("__interrupt__", "why?")], "task")
    with FailingClient() as failing, pytest.raises(Unavailable):
        put(saver_of(failing), first, "2", {"file": state[:MIB]})
    saver.copy_thread("t", "copy")
    saver.delete_thread("t")

    (found,) = saver.list(None)
    assert found.config == config("copy", checkpoint_id="1")
    assert found.checkpoint["channel_values"] == {"file": state}
    assert found.pending_writes == [("task", "__interrupt__", "why?"), ("task", "file", state[: MIB + 1])]
    ringhold_client.delete(next(key for key in ringhold_client.scan(keys_only=True) if b"/chunks/" in key))
    with pytest.raises(ValueError, match="chunks of"):
        saver.get_tuple(config("copy"))
    saver.prune(["copy"], strategy="delete")
    assert ringhold_client.count() == 0


def test_names_never_meet(ringhold_client, saver_of):
    """Threads, namespaces, tasks and runs with odd or long names, and savers with other prefixes, stay apart."""
    saver, nested = saver_of(ringhold_client, prefix="a/"), saver_of(ringhold_client, prefix="a/b/")
    put(nested, config("a"), "1", run_id="a")
    for name in ODD_NAMES:
        saver.put_writes(put(saver, config(name, name), "1", {"name": name}, run_id=name), [("c", name)], name)
    for name in ODD_NAMES:
        (found,) = saver.list({"configurable": {"thread_id": name}})
        assert found == saver.get_tuple(config(name, name))
        assert (found.config, found.pending_writes) == (config(name, name, checkpoint_id="1"), [(name, "c", name)])
    saver.delete_for_runs(["a", "x" * 5_000])
    saver.delete_thread("")
    left = {each.checkpoint["channel_values"]["name"] for each in saver.list(None)}
    assert left == set(ODD_NAMES) - {"", "a", "x" * 5_000}
    assert ids(nested.list(None)) == ["1"]


@pytest.mark.exhaustive
def test_resuming_reads_only_the_latest_checkpoint(ringhold_cluster, saver_of):
    """Also if the writes of a later one have arrived first. Pruning keeps those, and what a DeltaChannel replays."""
    with CountingClient() as client:
        saver, parent = saver_of(client), config()
        for step in range(30):
            values = {"log": "snapshot"} if step in {5, 26} else {}
            parent = put(saver, parent, f"{step:02}", values, counters_since_delta_snapshot={"log": (1, 1)})
            saver.put_writes(parent, [("log", step)], "task")
        assert saver.get_tuple(config()).config == parent
        assert client.found == 3
        saver.put_writes(config(checkpoint_id="30"), [("log", 30)], "task")
        assert saver.get_tuple(config()).config == parent
        assert ids(saver.list(config(), before=config(checkpoint_id="10"), limit=2)) == ["09", "08"]

        saver.prune(["t"])
        assert ids(saver.list(config())) == ["29", "28", "27", "26"]
        history = {"seed": "snapshot", "writes": [("task", "log", step) for step in (26, 27, 28)]}
        assert saver.get_delta_channel_history(config=config(), channels=["log"]) == {"log": history}
        put(saver, parent, "30", source="loop")
        saver.prune(["t"])
        assert [each.pending_writes for each in saver.list(config())] == [[("task", "log", 30)]]


@pytest.mark.parametrize(
    ("source", "counters", "kept"),
    [
        ("loop", {"log": (1, 1)}, "321"),
        ("loop", None, "3"),
        ("update", None, "321"),
        ("update", {"other": (1, 1)}, "321"),
        ("input", None, "321"),
        ("fork", None, "321"),
    ],
)
def test_pruning_trusts_only_the_counters_of_a_step(ringhold_client, saver_of, source, counters, kept):
    """LangGraph 1.2.0 omits them in `update_state`. An empty trigger of a task keeps no checkpoint."""
    saver, parent = saver_of(ringhold_client), config()
    for name, values in (("0", {}), ("1", {"log": "snapshot"}), ("2", {})):
        parent = put(saver, parent, name, values)
    latest = {"v": 4, "id": "3", "channel_values": {}, "channel_versions": {"log": 1, "branch:to:echo": 1}}
    saver.put(
        parent, latest, {"source": source} | ({"counters_since_delta_snapshot": counters} if counters else {}), {}
    )
    saver.prune(["t"])
    assert ids(saver.list(config())) == list(kept)


@pytest.mark.parametrize("sorted_keys_max", [3, 1_000])
def test_pages_of_checkpoints_miss_none(ringhold_client, saver_of, monkeypatch, sorted_keys_max):
    """They come newest first across namespaces and threads, with their writes, also if they are sorted in rounds."""
    monkeypatch.setattr("ringhold.integrations.langgraph.checkpoint_records.SORTED_KEYS_MAX", sorted_keys_max)
    saver = saver_of(ringhold_client)
    names = [f"id/{step:02}" for step in range(12)]
    for step, name in enumerate(names):
        saved = put(saver, config("tu"[step % 2], ["", "sub:1", "sub:1|a/b"][step % 3]), name)
        saver.put_writes(saved, [("log", name)], "task")
    saver.put_writes(config(checkpoint_id="id/99"), [("log", "without a checkpoint")], "task")
    for selection, expected in [({}, names), ({"thread_id": "t"}, names[::2]), ({"checkpoint_ns": ""}, names[::3])]:
        found = []
        while page := list(saver.list({"configurable": selection}, before=found and found[-1].config, limit=4)):
            found += page
        assert ids(found) == expected[::-1]
        assert [each.pending_writes for each in found] == [[("task", "log", name)] for name in ids(found)]


def test_subclasses_of_text_and_numbers(ringhold_client, saver_of, store_of):
    """They are stored as their plain values, in items and as names."""
    from langchain_core.messages import AIMessage

    text = AIMessage("tea").text
    numbers = [type("Count", (int,), {})(3), type("Score", (float,), {})(0.5)]
    store = store_of(ringhold_client)
    store.put((text,), text, {"text": text, text: numbers})
    assert [each.value for each in store.search(("tea",), filter={"text": text})] == [{"text": "tea", "tea": [3, 0.5]}]
    saver = saver_of(ringhold_client)
    saver.put_writes(put(saver, config(text, text), "1"), [(text, 1)], text, text)
    assert saver.get_tuple(config("tea", "tea")).pending_writes == [("tea", "tea", 1)]


def test_concurrent_writes_of_a_task_are_merged(ringhold_client, saver_of):
    """None of them is lost."""
    saver, channels = saver_of(ringhold_client), ["__error__", "__interrupt__", "__resume__", "__scheduled__", "out"]
    saved = put(saver, config(), "1")
    with ThreadPoolExecutor(len(channels)) as pool:
        list(pool.map(lambda channel: saver.put_writes(saved, [(channel, 1)], "task"), channels))
    assert sorted(channel for _, channel, _ in saver.get_tuple(saved).pending_writes) == channels


def test_the_store_answers_like_the_reference(ringhold_client, store_of):
    """Searches and listings have the results of InMemoryStore, also past namespaces that fill several pages."""
    from langgraph.store.base import PutOp
    from langgraph.store.memory import InMemoryStore

    namespaces = [("a",), ("a", "-"), ("a", "b"), ("a", "b", "c"), ("a-b", "c"), ("ab",), ("{ü}/", "b", "c")]
    puts = [
        PutOp(each, key, {"n": n, "in": {"key": key}}) for each in namespaces for n, key in enumerate(["", ".", "{"])
    ]
    puts += [PutOp(("a", "b"), f"many{n}", {"n": -1}) for n in range(450)]
    stores = store_of(ringhold_client), InMemoryStore()
    for store in stores:
        store.batch(puts)
    for prefix in [(), ("a",), ("a", "b"), ("{ü}/",), ("none",)]:
        for wanted in [{"n": {"$gte": 1, "$ne": 2}}, {"in": {"key": "."}}, {"n": 0, "absent": None}]:
            ours, theirs = (store.search(prefix, filter=wanted, limit=99) for store in stores)
            assert sorted((each.namespace, each.key) for each in ours) == sorted((e.namespace, e.key) for e in theirs)
    for selection in [{}, {"prefix": ("a", "b")}, {"prefix": ("*", "b")}, {"suffix": ("c",)}]:
        for depth in (None, 1, 2):
            ours, theirs = (store.list_namespaces(**selection, max_depth=depth) for store in stores)
            assert sorted(ours) == theirs
    assert stores[0].list_namespaces(limit=2, offset=3) == stores[0].list_namespaces()[3:5]


async def test_items_keep_their_times_and_embeddings(ringhold_client, store_of):
    """A read starts the TTL again, a put keeps the time of creation, and a query ranks by the best embedding."""

    async def embed(texts):
        return [[text.count("a"), text.count("b")] for text in texts]

    store = store_of(ringhold_client, index={"dims": 2, "embed": embed, "fields": ["x", "y"]}, ttl={"default_ttl": 600})
    await store.aput(("n",), "mixed", {"x": "ab"})
    created = (await store.aget(("n",), "mixed")).created_at
    for key, value in {"mixed": {"x": "aab"}, "none": {}, "best": {"x": "b", "y": "aaa"}}.items():
        await store.aput(("n",), key, value)
    found = await store.asearch(("n",), query="a")
    assert [(each.key, each.score) for each in found] == [
        ("best", 1),
        ("mixed", pytest.approx(0.8**0.5)),
        ("none", None),
    ]
    assert found[1].created_at == created

    ringhold_client.touch(key := "langgraph/store/n..best", 3_000)
    await store.aget(("n",), "best", refresh_ttl=False)
    assert ringhold_client.get(key).ttl_s <= 3_000
    await store.aget(("n",), "best")
    assert ringhold_client.get(key).ttl_s > 30_000


def test_wrong_input_changes_nothing(ringhold_client, saver_of, store_of):
    """Each mistake has an error that names it."""
    saver, store = saver_of(ringhold_client), store_of(ringhold_client)
    for kind, text, call in [
        (TypeError, "must be a Client", lambda: saver_of("localhost:1")),
        (ValueError, "no braces", lambda: saver_of(ringhold_client, prefix="{a}/")),
        (ValueError, "ends with a slash", lambda: store_of(ringhold_client, prefix="")),
        (TypeError, "list of ids", lambda: saver.prune("thread")),
        (ValueError, "keep_latest", lambda: saver.prune(["thread"], strategy="all")),
        (InvalidRequest, "index value", lambda: put(saver, config(), "x" * 2_000)),
        (InvalidRequest, "the value has", lambda: store.put(("n",), "k", {"text": "x" * MIB})),
        (InvalidRequest, "the key has", lambda: store.put(("n",), "k" * 5_000, {})),
        (TypeError, "object", lambda: store.put(("n",), "k", {"value": object()})),
        (ValueError, "operators", lambda: store.search(("n",), filter={"n": {"$in": [1]}})),
        (ValueError, "negative", lambda: store.search(("n",), limit=-1)),
    ]:
        with pytest.raises(kind, match=text):
            call()
    assert ringhold_client.count() == 0
