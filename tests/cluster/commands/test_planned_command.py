"""`ringhold query`, and the bounds and tokens that it shares with `find` and `scan`, on a real node."""

import io
import json
import shlex

import pytest

from ringhold import Client, Set
from ringhold.node.cli.app import main

pytestmark = pytest.mark.long


def test_the_index_that_an_error_names_serves_the_query(shared_one, capsys, monkeypatch):
    with Client(shared_one.grpc) as client:
        client.batch([Set(f"song/{n}", json.dumps({"genre": "xy"[n % 2], "year": n, "fee": "1.5"})) for n in range(8)])

    def run(*arguments):
        return main([*arguments, "--endpoints", shared_one.grpc]), *capsys.readouterr()

    def lines(*arguments):
        return [json.loads(line) for line in run(*arguments, "-o", "json")[1].splitlines()]

    query = ("query", '{"genre": "x"}', "--prefix", "song/")
    newest = (*query, "--order-by", "-year", "--limit", "2")
    code, _, error = run(*newest)
    assert code
    mixed = (*query, "--allow-scan", "--order-by", "fee", "--order-by", "-year", "--offset", "3")
    assert [each["key"] for each in lines(*mixed)] == ["song/0"]
    assert "sorted by\tfee, -year\nskipped\t3\n" in run(*mixed, "--explain", "-o", "plain")[1]
    for order, meant in (("year desc", "mean '-year'?"), ("-year,fee", "fields '-year' and 'fee'?")):
        assert meant in " ".join(run(*query, "--allow-scan", "--order-by", order)[2].split())
    for sorting in (query, ("patch-first", query[1], '{"genre": "x"}', *query[2:])):
        code, _, note = run(*sorting, "--allow-scan", "--order-by", "typo desc")
        assert code != 0
        assert "sort field 'typo desc'" in " ".join(note.split())
    command = shlex.split(" ".join(error.split()).partition("To create an index: ringhold ")[2])[:9]
    assert run(*command, "--wait")[0] == 0
    try:
        first = lines(*newest)
        second = lines(*newest, "--page-token", first[-1]["next_page_token"])
        assert [each["key"] for each in first + second] == ["song/6", "song/4", "song/2", "song/0"]
        back = lines(*newest, "--page-token", second[0]["previous_page_token"])
        assert [each["key"] for each in back] == ["song/6", "song/4"]
        assert run(*query, "--count", "-o", "plain")[1] == "4\n"
        assert "index\tby_genre_year\n" in run(*newest, "--explain", "-o", "plain")[1]
        assert run(*newest, "--count")[0] == 2
        assert run("find", "by_genre_year", "x", "--after", "4", "-o", "plain")[1] == "song/6\n"
        assert run("scan", "--after", "song/6", "--to", "song0", "--keys-only", "-o", "plain")[1] == "song/7\n"
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"n\n")))
        for refused in ((*newest, "--delete", "--yes"), (*query, "--yes"), ("query", "--delete"), (*query, "--delete")):
            assert run(*refused)[0]
        assert run(*query, "--dry-run")[0] == 2
        assert [run("query", "{}", "--prefix", "song/", *it)[0] for it in (["--count"], ["--delete", "--dry-run"])] == [
            0,
            2,
        ]
        assert lines(*query, "--delete", "--dry-run", "--yes") == [{"count": 4}]
        _, shown, note = run("query", '{"genre": "x", "fee": {"$gt": 1}}', "--prefix", "song/", "--delete", "--yes")
        assert shown == "deleted no records\n"
        assert "$numberDecimal" in note
        assert lines(*query, "--delete", "--yes") == [{"deleted": 4}]
        assert run(*query, "--delete", "-o", "plain")[:2] == (0, "0\n")
    finally:
        run("index", "drop", "by_genre_year", "--yes")
