"""`import` reads the records that other commands print, and says what to do about their other output."""

import json
import time
from collections.abc import Iterator
from itertools import chain, islice
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.command_line import RunCommand, runner_for
from support.nodes import NodeProcess, node_processes, running_nodes

from ringhold import Client, Set
from ringhold.api.bulk import loading
from ringhold.core.language.documents.json_forms import token_text

pytestmark = pytest.mark.long

RECORDS = [Set(f"k{n}", b'{"n": %d}' % n, {"tag": ["x", n]}, ttl=3_600) for n in range(3)] + [Set(b"z\xff", b"\0\xff")]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    (node,) = node_processes(tmp_path_factory.mktemp("one"), 1, ["--partitions", "2"])
    with running_nodes([node]):
        yield node


@pytest.fixture
def endpoint(node: NodeProcess) -> str:
    return node.grpc


@pytest.fixture
def client(endpoint: str) -> Iterator[Client]:
    with Client(endpoint, timeout=60) as client:
        client.delete_range(whole_cluster=True)
        client.batch(RECORDS)
        yield client


@pytest.fixture
def ringhold(endpoint: str, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]) -> RunCommand:
    return runner_for([endpoint], monkeypatch, capsysbinary)


def contents(client: Client) -> list[object]:
    return [(each.key, each.value, each.indexes, bool(each.ttl_s)) for each in client.scan()]


@pytest.mark.parametrize(
    ("command", "count"),
    [
        ("get k0", 1),
        ("get k0 k1 --stale", 2),
        ("scan", 4),
        ("scan --limit 2 --stale", 2),
        ("query {} --allow-scan --order-by n --limit 3 --offset 1", 3),
        ("find tag x --values --limit 2 --stale", 2),
        ("patch-first {} {} --prefix k0 --allow-scan", 1),
    ],
)
def test_printed_records_are_restored(ringhold: RunCommand, client: Client, command: str, count: int) -> None:
    """With their index entries and TTLs, whatever a line says about pages and staleness."""
    printed = ringhold(*command.split(), "-o", "json")
    before = contents(client)
    client.delete_range(whole_cluster=True)
    ended = ringhold("import", "-", stdin=printed.out)
    assert (printed.code, ended.code, ended.err) == (0, 0, "")
    assert contents(client) == before[:count]


@pytest.mark.parametrize("command", ["get k0", "scan --limit 1", "find tag x --values --limit 1"])
def test_a_printed_record_is_not_revived(ringhold: RunCommand, client: Client, command: str, monkeypatch) -> None:
    """Two hours pass before the import."""
    printed = ringhold(*command.split(), "-o", "json")
    client.delete_range(whole_cluster=True)
    monkeypatch.setattr(loading, "time", SimpleNamespace(time=lambda: time.time() + 7_200))
    ended = ringhold("import", "-", "-o", "json", stdin=printed.out)
    assert (ended.code, json.loads(ended.out)["expired"], contents(client)) == (0, 1, [])


@pytest.mark.parametrize("interface", ["command", "rest"])
def test_a_watch_prints_when_its_records_expire_also_if_it_resumes_later(ringhold, client, node, interface):
    """The token has expired before its change is printed, so neither its record nor the previous one returns."""
    with client.watch(prefix="token/") as watch:
        start = token_text(watch.token)
        client.set("token/2", "long", ttl=3_600)
        client.set("token/1", "short", ttl=1)
        assert [next(watch).kind for _ in range(3)].count("expire") == 1
    if interface == "command":
        printed = ringhold("watch", "--prefix=token/", f"--resume={start}", "--previous", "--limit", "3", "-o", "json")
        changes = [json.loads(line) for line in printed.out.splitlines()]
    else:
        with node.open_http(f"/v1/watch?prefix=token/&with_previous=true&after={start}", 60) as events:
            pages = (json.loads(line.removeprefix(b"data:")) for line in events if line.startswith(b"data:"))
            changes = list(islice(chain.from_iterable(pages), 3))
    records = [json.dumps(change.get("record") or change["previous"]) for change in changes]
    client.delete_range(whole_cluster=True)
    ended = ringhold(
        "import", "-", "--allow-repeated-keys", "--overwrite", "-o", "json", stdin="\n".join(records).encode()
    )
    assert (ended.code, json.loads(ended.out)["expired"]) == (0, 2), changes
    assert [(each.key, 3_000 < each.ttl_s < 3_599.5) for each in client.scan()] == [(b"token/2", True)]


def test_a_later_page_is_restored(ringhold: RunCommand, client: Client) -> None:
    """Its first line has the token of the previous page."""
    token = json.loads(ringhold("scan", "--limit", "1", "-o", "json").out)["next_page_token"]
    page = ringhold("scan", "--limit", "2", f"--page-token={token}", "-o", "json").out
    before = contents(client)
    client.delete_range(whole_cluster=True)
    assert b"previous_page_token" in page
    assert ringhold("import", "-", stdin=page).code == 0
    assert contents(client) == before[1:3]


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("scan -o table", "give that -o json"),
        ("scan -o plain", "give that -o json"),
        ("scan --keys-only -o json", "leave out --keys-only"),
        ("find tag x -o json", "add --values"),
        ("query {} --allow-scan --read-token -o json", "`jq '.records[]'`"),
        ("query {} --prefix k --allow-scan --field n -o json", "leave out --field"),
        ("find tag x --field n -o json", "leave out --field"),
        ("txn -o json", "`jq '.results[].record // empty'`"),
        ("watch k0 --present --limit 1 -o json", "`jq '.record // empty'`"),
        ("delete k0 --previous -o json", "`jq '.previous // empty'`"),
    ],
)
def test_other_output_is_refused_with_advice(ringhold: RunCommand, client: Client, command: str, advice: str) -> None:
    """Nothing is stored."""
    printed = ringhold(*command.split(), stdin=b"\nget k0\n")
    client.delete_range(whole_cluster=True)
    ended = ringhold("import", "-", stdin=printed.out)
    assert (printed.code, ended.code) == (0, 1)
    assert advice in ended.err
    assert contents(client) == []


def test_the_csv_of_a_query_is_a_table(ringhold: RunCommand, client: Client, tmp_path: Path) -> None:
    """Its column `_key` is the key. The command also passes on the extension of a file."""
    file = tmp_path / "rows.tsv"
    file.write_bytes(ringhold("query", "{}", "--prefix", "k", "--allow-scan", "-o", "csv").out)
    assert ringhold("import", str(file), "--key", "_key", "--prefix", "copy/", "--infer-types").code == 0
    assert json.loads(client.get("copy/k1").value) == {"_key": "k1", "n": 1}
    file.write_text("name\nLee, Ann\n")
    assert ringhold("import", str(file), "--key", "name").code == 0
    assert client.exists("Lee, Ann")
