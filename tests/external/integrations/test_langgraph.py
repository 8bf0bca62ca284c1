"""The checkpointer and the store under LangGraph's own tests, and in real graphs."""

import operator
from typing import Annotated, TypedDict
from uuid import uuid4

import pytest
from langgraph.channels.delta import DeltaChannel
from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.config import get_store
from langgraph.graph import START, StateGraph
from langgraph.types import Command, Send, interrupt
from support.host_sources import host_source
from support.host_tests import run_host_tests
from support.secured_node import secured_node

from ringhold import AccessDenied, Client
from ringhold.integrations.langgraph import RingholdSaver, RingholdStore
from ringhold.testing import LocalCluster

THREAD = {"configurable": {"thread_id": "order {17}/ü"}}

NO_STORE = "tests a function or a wrapper of LangGraph, and no store"
SQL = "tests SQL, tables or functions of the SQLite package"
HARMLESS = "expects an error for a field name that is harmless without SQL"
HOST_TESTS = {
    "langgraph-checkpoint": {
        "tests/test_store.py": {
            "test_async_batch_store": NO_STORE,  # and the three that begin so
            "test_async_batched_vector_search_concurrent": NO_STORE,
            "test_dedupe_ops": NO_STORE,
            "test_get_text_at_path": NO_STORE,
            "test_validate_op_namespace": NO_STORE,
        },
    },
    "langgraph-checkpoint-sqlite": {
        "tests/test_store.py": {
            "test_escape_glob_literal": SQL,
            "test_list_namespaces_prefix_uses_indexable_condition": SQL,
            "test_namespace_match_pattern": SQL,
            "test_nonnull_migrations": SQL,
            "test_vector_store_initialization": SQL,
            "test_sql_injection_vulnerability": HARMLESS,
        },
        "tests/test_async_store.py": {"test_no_running_loop": "expects blocking calls to be refused in a loop"},
        "tests/test_ttl.py": {
            "test_ttl_refresh": "counts the rows that SQLite's sweeper deletes",
            "test_ttl_override_default": "expects refresh_on_read to be off, but LangGraph's default is on",
        },
        "tests/test_sqlite.py": {
            "TestSqliteSaver::test_search_where": SQL,
            "TestSqliteSaver::test_metadata_predicate": SQL,  # and the one that begins so
            "TestSqliteSaver::test_checkpoint_search_sql_injection_prevention": HARMLESS,
            "TestSqliteSaver::test_informative_async_errors": "expects the coroutines to be refused",
        },
        "tests/test_aiosqlite.py": {},
        "tests/test_get_delta_channel_history.py": {},
        "tests/test_delta_parent_walk.py": {"test_walk_step_looks_up_the_parent_by_primary_key": SQL},
        "tests/test_delta_channel_migration.py": {},
    },
}
"""The files that run, each with the tests that are deselected and why. The other files repeat the conformance suite,
or test SQLite's migrations, InMemorySaver, the serializers and the cache for Redis."""


async def test_conformance(ringhold_client):
    """All eight capabilities are detected, and pass without a deselected test."""

    @checkpointer_test(name="Ringhold")
    async def new_saver():
        yield RingholdSaver(ringhold_client, prefix=f"{uuid4()}/")

    results = (await validate(new_saver)).results.values()
    assert [failure for result in results for failure in result.failures] == []
    assert [result.passed for result in results] == [True] * 8
    print(sum(result.tests_passed for result in results), "passed")


@pytest.mark.usefixtures("ringhold_cluster")
@pytest.mark.parametrize("distribution", HOST_TESTS)
def test_own_tests_of_langgraph(distribution, tmp_path):
    """The tests of its own stores, and of its checkpointers for SQLite, run on our classes."""
    folder = host_source(distribution, ("tests/",), tmp_path)
    files = HOST_TESTS[distribution]
    deselected = [f"{file}::{name}" for file, reasons in files.items() for name in reasons]
    arguments = [*files, "-p", "pytest_mock", "-p", "langgraph_on_ringhold"]
    assert run_host_tests(folder, arguments, deselected=deselected) > 50


def concatenated(log, batches):
    return [*log, *(line for batch in batches for line in batch)]


class Order(TypedDict):
    scan: bytes
    packed: Annotated[list, operator.add]
    log: Annotated[list, DeltaChannel(concatenated, snapshot_frequency=4)]


def shop(saver, store, runs):
    """Packs three parcels side by side. A subgraph asks before it packs the last one."""

    def pack(parcel):
        answer = interrupt("fragile?") if parcel["packed"] == [2] else "no"
        runs.append(parcel["packed"][0])
        return {"log": [f"packed {parcel['packed'][0]}: {answer}"]}

    def ship(order):
        get_store().put(("orders",), "17", {"bytes": len(order["scan"])})
        return {"log": ["shipped"]}

    packing = StateGraph(Order).add_node(pack).add_edge(START, "pack").compile()
    builder = StateGraph(Order).add_node("packing", packing).add_node(ship).add_edge("packing", "ship")
    builder.add_conditional_edges(START, lambda _: [Send("packing", {"packed": [n]}) for n in range(3)])
    return builder.compile(checkpointer=saver, store=store)


@pytest.mark.parametrize("method", ["invoke", "ainvoke"])
async def test_a_graph_resumes_after_the_loss_of_a_node(method):
    """With a state larger than a value, in a new client. No finished task runs again."""
    runs = []

    async def run(cluster, given):
        with cluster.client(timeout=60) as client:
            graph = shop(RingholdSaver(client), RingholdStore(client), runs)
            result = await graph.ainvoke(given, THREAD) if method == "ainvoke" else graph.invoke(given, THREAD)
            return result, graph.store.get(("orders",), "17")

    with LocalCluster(3) as cluster:
        paused, item = await run(cluster, {"scan": b"x" * 2_000_000})
        assert ([each.value for each in paused["__interrupt__"]], item) == (["fragile?"], None)
        cluster.kill("node-1")
        done, item = await run(cluster, Command(resume="yes"))
    assert done["log"] == ["packed 0: no", "packed 1: no", "packed 2: yes", "shipped"]
    assert (sorted(runs), item.value) == ([0, 1, 2], {"bytes": 2_000_000})


@pytest.mark.parametrize("durability", ["async", "exit"])
def test_history_forks_and_pruning_keep_the_state(ringhold_client, durability):
    """Each state is the same as with InMemorySaver, also when a copy of the thread is pruned after every step."""
    builder = StateGraph(Order).add_node("echo", lambda order: {"log": [len(order["log"])]}).add_edge(START, "echo")
    ours, theirs = (builder.compile(checkpointer=each) for each in (RingholdSaver(ringhold_client), InMemorySaver()))
    copy = {"configurable": {"thread_id": "copy"}}
    for graph in (ours, theirs):
        for turn in range(3):
            graph.invoke({"log": [f"turn {turn}"]}, THREAD, durability=durability)
        fork = graph.update_state(list(graph.get_state_history(THREAD))[1].config, {"log": ["fork"]}, as_node="echo")
        graph.invoke({"log": ["after"]}, fork, durability=durability)
    histories = [[(each.values, each.next) for each in graph.get_state_history(THREAD)] for graph in (ours, theirs)]
    assert histories[0] == histories[1]

    ours.checkpointer.copy_thread(THREAD["configurable"]["thread_id"], "copy")
    for turn in range(9):
        ours.checkpointer.prune(["copy"])
        assert ours.get_state(copy).values == theirs.get_state(THREAD).values
        for graph, thread in ((ours, copy), (theirs, THREAD)):
            if turn % 3 == 2:
                graph.update_state(thread, {"packed": [turn]}, as_node="echo")
            else:
                graph.invoke({"log": [turn]}, thread, durability=durability)
    assert len(list(ours.get_state_history(copy))) < len(list(theirs.get_state_history(THREAD))) / 2


def test_tls_and_the_rights_of_the_guide(tmp_path):
    """They suffice to run, to prune and to delete. Without the token, a graph fails before its first step."""
    runs = []
    with secured_node(tmp_path, read="langgraph/", write="langgraph/", query="langgraph.") as urls:
        with Client(urls.without_token) as stranger, pytest.raises(AccessDenied):
            shop(RingholdSaver(stranger), RingholdStore(stranger), runs).invoke({"scan": b""}, THREAD)
        assert runs == []
        with Client(urls.with_token) as client:
            graph = shop(RingholdSaver(client), RingholdStore(client), runs)
            graph.invoke({"scan": b"x" * 300_000}, THREAD)
            assert graph.invoke(Command(resume="yes"), THREAD)["log"][-1] == "shipped"
            assert graph.store.list_namespaces() == [("orders",)]
            assert len(graph.store.search(())) == 1
            graph.checkpointer.prune([THREAD["configurable"]["thread_id"]])
            graph.checkpointer.delete_thread(THREAD["configurable"]["thread_id"])
            assert client.count(prefix="langgraph/") == 1
