"""One table of legal edge values goes through every page of the console, REST, the metrics and each output format."""

import json
import os
import shlex
from dataclasses import dataclass
from datetime import timedelta
from hashlib import sha256
from urllib.parse import quote

import pytest
from prometheus_client.parser import text_string_to_metric_families
from support.command_line import runner_for
from support.console import PlainBrowser
from support.nodes import node_processes, running_nodes

from ringhold import Client, Grant, Right, Role
from ringhold.api.limits import TTL_MS_MAX, Limits
from ringhold.api.views.output import OutputFormat
from ringhold.node.server.console.site import ROUTES
from ringhold.node.server.console.value_display import key_text
from ringhold.ring.access import DESCRIPTION_CHARACTERS_MAX, Token
from ringhold.ring.topology import QUOTA_PREFIX_BYTES_MAX

pytestmark = pytest.mark.long

LIMITS = Limits()
HALF_AN_EMOJI = "😀".encode()[:2]


@dataclass(frozen=True)
class Edge:
    """`text` is a key, a value and an index value, `member` is JSON, and `number` a quota, a rate and an expiry."""

    text: bytes
    member: str
    number: int

    @property
    def prefix(self):
        return self.text[:QUOTA_PREFIX_BYTES_MAX]

    @property
    def key(self):
        return self.text[: LIMITS.key_bytes_max] or b" "


EDGES = {
    "zero": Edge(b"0", "0", 0),
    "empty": Edge(b"", '""', 0),
    "blank": Edge(b"\n", "null", 1),
    "half an emoji": Edge(HALF_AN_EMOJI, r'"\ud83d"', 1),
    "half an emoji in JSON": Edge(rb'{"\ud83d": "\ude00"}', r'["\ude00"]', 1),
    "markup": Edge(b"[/b]<i>%s{0}", '"[/b]<i>%s{0}"', 1),
    "largest": Edge(b"\xff" * LIMITS.value_bytes_max, "1.7976931348623157e308", 2**53 - 1),
    "longest number": Edge(b"9" * 5_000, "9" * 38, 2**53 - 1),
}

PAGES = [path for method, path in ROUTES if method == "GET" and path != "watch/events"]

LISTINGS = (
    "scan",
    "scan --keys-only",
    "count",
    "count --index explicit --group",
    "count --index declared --group",
    "find explicit --values",
    "find declared --values --explain",
    "find declared --field a",
    "query --allow-scan",
    "query --allow-scan --field a --explain",
    "aggregate --prefix doc/ --allow-scan --by a --min a --max a --skip-invalid",
    "aggregate --prefix doc/ --allow-scan --sum a --avg a --skip-invalid",
    "aggregate --prefix absent/ --allow-scan --sum a --avg a --min a",
    "indexes",
    "index list",
    "du",
    "du absent/",
    "quota list",
    "role list",
    "user list",
    "token list",
    "whoami",
    "status",
    "ring",
    "top --once --interval 0.1",
)


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """A node that has each edge wherever it is legal, and the file with the token of its administrator."""
    folder = tmp_path_factory.mktemp("edges")
    arguments = ["--partitions", "2", "--replication-factor", "1", "--slow-request-ms", "0.001"]
    with running_nodes(node_processes(folder, 1, arguments)) as (node,):
        with Client(node.grpc, timeout=60) as client:
            (folder / "token").write_text(token := client.admin.create_user("root", roles=["admin"]))
        with Client(node.grpc, token=token, timeout=60) as client:
            client.create_index("declared", prefix="doc/", fields=["a"])
            for number, edge in enumerate(EDGES.values()):
                store(client, f"edge{number}", edge)
            for edge in EDGES.values():
                client.admin.set_quota(edge.prefix, edge.number)
        yield node, folder / "token"
        assert "Traceback" not in node.output


def store(client, name, edge):
    entries = {"explicit": edge.text[: LIMITS.index_value_bytes_max]}
    client.set(edge.key, edge.text, indexes=entries, ttl=timedelta(milliseconds=TTL_MS_MAX))
    client.set(b"doc/" + edge.prefix, f'{{"a": {edge.member}, "": {edge.member}}}')
    client.create_index(name, prefix=edge.prefix, fields=["b"], filter={"a": edge.member}, wait=False)
    client.admin.change_access(
        Role(name, (Grant(Right.READ, edge.prefix),), edge.number, edge.number),
        Token(sha256(edge.text).digest(), "root", edge.number, edge.member[:DESCRIPTION_CHARACTERS_MAX]),
        require_separator=False,
    )


@pytest.fixture
def browser(served):
    node, token_file = served
    browser = PlainBrowser(node.http)
    browser.sign_in(token_file.read_text())
    return browser


@pytest.fixture
def run(served, monkeypatch, capsysbinary):
    node, token_file = served
    monkeypatch.setenv("RINGHOLD_TOKEN_FILE", str(token_file))
    return runner_for([node.grpc], monkeypatch, capsysbinary)


@pytest.mark.parametrize("path", PAGES)
def test_every_page_shows_them(browser, path):
    """A page ignores the fields that are not its own."""
    common = {"allow_scan": 1, "action": "cordon", "node": "node-1"}
    for name, edge in EDGES.items():
        for key, index in ((edge.key, "explicit"), (b"doc/" + edge.prefix, "declared")):
            shown = browser.get(path, **common, key=key_text(key), prefix=key_text(edge.prefix), index=index)
            assert shown.status == 200, (name, shown.text[-300:])


def test_a_quota_of_zero_is_shown_as_full(browser):
    assert "of 0 B full" in browser.get("").text


def test_rest_and_the_metrics_show_them(served):
    node, token_file = served
    caller = PlainBrowser(node.http, headers={"Authorization": f"Bearer {token_file.read_text()}"})
    paths = ["scan", "indexes", "definitions", "usage", "quotas", "query?allow_scan=true&explain=true"]
    for index in ("explicit", "declared"):
        paths += [f"index/{index}?values=true", f"values/{index}"]
    for edge in EDGES.values():
        paths += [f"kv/{quote(edge.key, safe='')}?output=json", f"usage?prefix={quote(edge.prefix)}"]
    for path in paths:
        answer = caller.ask("GET", f"/v1/{path}")
        assert answer.status == 200, (path[:50], answer.body)
        json.loads(answer.body.decode(), parse_constant=pytest.fail)
    grouped = {"prefix": "doc/", "allow_scan": True, "group_by": ["a"], "skip_invalid": True}
    answer = caller.ask("POST", "/v1/aggregate", json.dumps(grouped).encode(), Content_Type="application/json")
    assert ["\ud83d"] in [each["key"] for each in json.loads(answer.body)["groups"]]
    families = {each.name: each for each in text_string_to_metric_families(caller.ask("GET", "/metrics").body.decode())}
    assert len({each.labels["prefix"] for each in families["ringhold_quota_bytes"].samples}) == len(EDGES)


def check_formats(run, *words, code=0):
    for output in OutputFormat:
        if output is OutputFormat.CSV and (words[0] not in ("query", "aggregate") or "--explain" in words):
            continue
        result = run(*words, "-o", output)
        assert result.code == code, f"{words[0]} -o {output}: {result.err or result.out}"
        if output is OutputFormat.JSON:
            assert [json.loads(line.decode(), parse_constant=pytest.fail) for line in result.out.splitlines()]
        elif output is OutputFormat.TABLE:
            assert result.out


@pytest.mark.exhaustive
@pytest.mark.parametrize("line", LISTINGS)
def test_every_listing_shows_them_in_every_format(run, line):
    check_formats(run, *shlex.split(line))


def test_the_doctor_warns_of_them_in_every_format(run):
    check_formats(run, "doctor", "cluster", code=1)


@pytest.mark.exhaustive
@pytest.mark.parametrize("edge", EDGES.values(), ids=EDGES)
def test_commands_take_them_in_every_format(run, edge):
    key, prefix = os.fsdecode(edge.key), os.fsdecode(edge.prefix)
    check_formats(run, "get", key, f"doc/{prefix}")
    check_formats(run, "get", f"doc/{prefix}")
    check_formats(run, "explain", key)
    check_formats(run, "du", prefix)
    check_formats(run, "quota", "set", prefix, str(edge.number))
    check_formats(run, "patch", f"doc/{prefix}", '{"absent": null}', "--show")
    check_formats(run, "watch", key, "--present", "--limit", "1")


@pytest.mark.parametrize("ending", ["jsonl", "csv", "parquet"])
def test_every_kind_of_file_takes_them(run, tmp_path, ending):
    result = run("export", str(tmp_path / f"all.{ending}"))
    assert result.code == 0, result.err
