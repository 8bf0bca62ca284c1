"""Two users on one running node do not get in each other's way."""

import re
from collections.abc import Iterator
from contextlib import ExitStack
from io import BytesIO
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from support.interfaces import NodeInterface, client_over
from support.nodes import NodeProcess, node_processes, running_nodes

from ringhold import AccessDenied, Client, Get, Grant, Increment, RateLimited, Right, Role, StartsWith, Touch
from ringhold.api.bulk import export_file
from ringhold.api.views.cluster import outcome_lines
from ringhold.node.state.statemachine.dedupe import LARGE_BYTES_FACTOR

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def node(interface: NodeInterface, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with running_nodes(node_processes(tmp_path_factory.mktemp(interface), 1)) as (node,):
        yield node


@pytest.fixture(scope="module")
def clients(interface: NodeInterface, node: NodeProcess) -> Iterator[dict[str, Client]]:
    """By user: root, and ann and bob, who have their own keys, the keys shared/, and all indexes."""
    with ExitStack() as stack:
        with Client([node.grpc]) as nobody:
            clients = {"root": client_over(interface, node, token=nobody.admin.create_user("root", roles=["admin"]))}
        root = stack.enter_context(clients["root"])
        for name in ("ann", "bob"):
            prefixes, rights = (f"{name}/".encode(), b"shared/"), (Right.READ, Right.WRITE, Right.WATCH)
            grants = [Grant(right, prefix) for right in rights for prefix in prefixes]
            root.admin.change_access(Role(name, (*grants, Grant(Right.QUERY))))
            token = root.admin.create_user(name, roles=[name])
            clients[name] = stack.enter_context(client_over(interface, node, token=token))
        clients["ann again"] = stack.enter_context(client_over(interface, node, token=root.admin.create_token("ann")))
        yield clients


def anchor_of(client: Client, key: str) -> int:
    partition = client.admin.explain(key).partition
    return max(1, client.admin.topology().partitions[partition].log_time_ms)


CALLS = {
    "set": lambda client, key, **named: client.set(key, "1", **named),
    "previous": lambda client, key, **named: client.set(key, "1", return_previous=True, **named),
    "delete": lambda client, key, **named: client.delete(key, **named),
    "increment": lambda client, key, **named: client.increment(key, **named),
    "touch": lambda client, key, **named: client.touch(key, ttl=1000, **named),
    "batch": lambda client, key, **named: client.batch([Increment(key, **named)], raise_on_error=False),
    "transaction": lambda client, key, **named: client.transact().then(Increment(key)).commit(**named),
}


@pytest.mark.parametrize("call", CALLS)
def test_a_request_id_belongs_to_its_user(clients: dict[str, Client], call: str) -> None:
    """Another user neither finds nor aborts the request. Another token of the same user finds it."""
    key = f"shared/{call}"
    clients["ann"].set(key, "1")
    named = {"request_id": call.encode(), "anchor": anchor_of(clients["ann"], key)}
    assert clients["bob"].resolve(key=key, **named).outcome.name == "ABORTED"
    first = CALLS[call](clients["ann"], key, **named)
    assert CALLS[call](clients["ann again"], key, **named) == first
    outcomes = [clients[user].resolve(key=key, **named).outcome.name for user in ("ann again", "bob", "root")]
    assert outcomes == ["APPLIED", "ABORTED", "ABORTED"]


@pytest.mark.exhaustive
def test_the_status_shows_who_fills_a_table_of_outcomes(clients: dict[str, Client]) -> None:
    """Transactions that only read take no room."""
    ann, key = clients["ann"], "ann/large"
    ann.set(key, bytes(1_000_000))
    for _ in range(3):
        ann.transact().then(Get(key), Get(key)).commit()
    assert 0 < clients["root"].admin.status().nodes[0].outcomes.bytes < 100_000
    for _ in range(34 * LARGE_BYTES_FACTOR):  # the leader enlarges the table on the way
        ann.transact().then(Get(key), Get(key), Touch(key, ttl=1000)).commit()
    status = clients["root"].admin.status()
    partition = ann.admin.explain(key).partition
    expected = f"partition {partition}: 25% of the room for outcomes of requests is used, mostly by user ann"
    assert [str(line) for line in outcome_lines(status)] == [expected]


def test_queries_and_watches_have_only_the_keys_of_their_user(clients: dict[str, Client]) -> None:
    """Although the users share an index."""
    ann, bob = clients["ann"], clients["bob"]
    with ann.watch(index=("mail", "x")) as changes:
        bob.set("bob/1", "", indexes={"mail": "x", "pay": "73500"})
        ann.set("ann/1", "", indexes={"mail": "x", "pay": "7"})
        assert next(changes).key == b"ann/1"
    assert [match.key for match in ann.find("mail", prefix="x", where={"pay": StartsWith("7")})] == [b"ann/1"]
    assert list(ann.find("mail", "x", where={"pay": StartsWith("73")}, missing_ok=True)) == []


def test_a_tenant_exports_without_a_snapshot(clients: dict[str, Client]) -> None:
    """The refusal names the option, and not the permission that would expose the other tenants."""
    clients["ann"].set("ann/exported/1", "")
    with pytest.raises(AccessDenied, match=r"--no-consistent.*consistent=False") as refused:
        export_file(clients["ann"], BytesIO(), prefix="ann/exported/")
    assert "backup" not in str(refused.value)
    assert export_file(clients["ann"], BytesIO(), prefix="ann/exported/", consistent=False).records == 1


def test_a_limited_user_is_told_when_to_retry(
    interface: NodeInterface, clients: dict[str, Client], node: NodeProcess
) -> None:
    """By the client and by REST, and the metrics count it. Reads go on."""
    root, role = clients["root"], Role("slow", (Grant(Right.READ), Grant(Right.WRITE), Grant(Right.METRICS)), 10_000, 1)
    root.admin.change_access(role)
    assert role in root.admin.list_access().roles
    token = root.admin.create_user("slow", roles=["slow"])

    def http(path: str, **named):
        headers = {"Authorization": f"Bearer {token}"}
        return urlopen(Request(f"http://{node.http}{path}", headers=headers, **named), timeout=30)

    with client_over(interface, node, token=token) as slow:
        assert slow.whoami().written_bytes_per_s_max == 1
        slow.set("slow", bytes(10_000))
        with pytest.raises(RateLimited, match="user slow is limited to 1 written bytes per second") as refused:
            slow.set("slow", "")
        assert 9_000 < refused.value.retry_after_s < 10_100
        assert slow.get("slow").value == bytes(10_000)
    with pytest.raises(HTTPError) as failed:
        http("/v1/kv/slow", method="DELETE")
    with failed.value as answer, http("/metrics") as metrics:
        assert (answer.code, int(answer.headers["Retry-After"]) > 9_000) == (429, True)
        assert re.search(rb'ringhold_requests_rate_limited_total{rate="written_bytes"} [1-9]', metrics.read())
