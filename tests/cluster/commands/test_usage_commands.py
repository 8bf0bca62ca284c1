"""Usage and quotas on the command line, in the shell, in REST and in the clients, on a real node."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from support.command_line import runner_for
from support.nodes import metrics_of, wait_until

from ringhold import AsyncClient, Client, ClusterStatus, HealthProblem, QuotaExceeded, Set
from ringhold.node.cli.doctor.cluster import check_usage

pytestmark = pytest.mark.long


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def client(shared_one):
    with Client(shared_one.grpc) as client:
        yield client
        for quota in client.admin.quotas():
            client.admin.remove_quota(quota.prefix)


def rest(node, method, path, body=None):
    request = Request(f"http://{node.http}{path}", body, method=method)
    try:
        with urlopen(request) as answer:
            return answer.status, json.load(answer)
    except HTTPError as error:
        with error:
            return error.code, json.load(error)


def test_every_interface_shows_the_same_tree(shared_one, run, client):
    """A key can't control the terminal, and the rows below a prefix add up to it."""
    client.batch([Set("du/a/1", "12345"), Set(b"du/\x1b\xff:1", "1", {"i": "v"}), Set("du/c/1", ""), Set("du/own", "")])
    plain = run("du", "du/", "--limit", "2", "-o", "plain").out
    assert plain == b"du/\t4\t31\t13\ndu/\\x1b\\xff:\t1\t8\t13\ndu/a/\t1\t11\t0\n"
    assert run("shell", "-o", "plain", stdin=b"du du/ --limit 2\n").out == plain
    table = run("du", "du/", "--limit", "2").out.decode()
    assert "\x1b" not in table
    assert "(1 more, and other keys) 2 12 B 0 B 27 %" in " ".join(table.split())
    root = json.loads(run("du", "du/", "-o", "json").out)["root"]
    assert rest(shared_one, "GET", "/v1/usage?prefix=du/")[1]["root"] == root
    assert rest(shared_one, "GET", "/v1/usage?limit=999")[1]["reason"] == "QUERY_INVALID"
    assert "depth is not valid: it must be <= 8" in rest(shared_one, "GET", "/v1/usage?depth=9")[1]["detail"]


@pytest.mark.parametrize(
    "words",
    ["du --depth 9", "du --separators é", "du --separators=", "du --partition 4", "du --max-age 5", "quota set a 10G"],
)
def test_wrong_input_is_a_usage_error(run, words):
    result = run(*words.split())
    assert (result.code, result.out, len(result.err.splitlines())) == (2, b"", 1)


async def test_every_interface_refuses_a_write_beyond_the_quota(shared_one, run, client):
    client.set("q/1", "x" * 1_000)
    assert json.loads(run("quota", "set", "q/", "1kB", "-o", "json").out) == {"prefix": "q/", "bytes_max": 1_000}
    wait_until(lambda: client.admin.quotas()[0].is_full, "the quota is used up")
    assert run("quota", "list", "-o", "plain").out == b"q/\t1000\t1003\n"
    assert 'ringhold_quota_used_bytes{prefix="q/"} 1003.0' in metrics_of(shared_one)
    assert b"writes that add to it are refused" in run("doctor", "cluster", "-o", "json").out
    refused = run("set", "q/2", "v")
    assert (refused.code, "'q/' has used up its quota of 1000 bytes" in refused.err) == (1, True)
    status, problem = rest(shared_one, "PUT", "/v1/kv/q/2", b"v")
    assert (status, problem["reason"]) == (507, "QUOTA_EXCEEDED")
    assert [type(each) for each in client.batch([Set("q/2", "v"), Set("free", "v")], raise_on_error=False)] == [
        QuotaExceeded,
        int,
    ]
    with pytest.raises(QuotaExceeded):
        client.transaction(lambda scope: scope.set("q/2", scope.get("q/1").value))
    async with AsyncClient(shared_one.grpc) as other:
        with pytest.raises(QuotaExceeded):
            await other.increment("q/2")
    assert rest(shared_one, "PUT", "/v1/quotas?prefix=q/", b'{"bytes_max": 2000}')[0] == 200
    assert rest(shared_one, "GET", "/v1/quotas")[1]["quotas"][0]["bytes_max"] == 2_000
    client.set("q/2", "v")
    assert rest(shared_one, "DELETE", "/v1/quotas")[0] == 400  # a forgotten prefix is not the empty one
    assert [run("quota", "remove", "q/").code for _ in range(2)] == [0, 3]


def test_an_import_and_a_restore_stop_at_a_quota_and_resume_when_it_is_gone(run, client, tmp_path):
    rows = tmp_path / "rows.jsonl"
    rows.write_text("".join(f'{{"key": "bulk/{number}", "value": "v"}}\n' for number in range(20)))
    backups = str(tmp_path / "backups")
    for command in (("import", str(rows)), ("backup", "restore", backups, "--prefix", "bulk/", "--yes")):
        client.admin.set_quota("bulk/", 0)
        stopped = run(*command)
        assert (stopped.code, "has used up its quota" in stopped.err) == (1, True), stopped
        client.admin.remove_quota("bulk/")
        assert run(*command, "--resume").code == 0
        assert client.count(prefix="bulk/") == 20
        assert run("backup", "create", backups).code == 0
        client.delete_range(prefix="bulk/")


def test_doctor_names_the_tag_of_a_large_partition(client):
    client.batch([Set(f"cart/{{ann}}/{number}", bytes(10_000)) for number in range(5)])
    partition = client.admin.explain("{ann}").partition
    problem = HealthProblem("PARTITION_LARGE", f"partition {partition} has 100 MiB")
    (finding,) = check_usage(client, ClusterStatus("", "", 0, (), (), problems=(problem,)))
    assert finding.message == f"the hash tag 'ann' has 48.9 KiB under 'cart/{{ann}}' in partition {partition}"
