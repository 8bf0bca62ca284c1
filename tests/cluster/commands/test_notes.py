"""Notes and errors give advice in the words of the command line, and following it works."""

import json
import re
import shlex

import pytest
from support.command_line import runner_for

from ringhold import Client, InvalidRequest

pytestmark = pytest.mark.long

RECORD = {
    "name": "Ann",
    "address": {"geo": {"x": 1}},
    "tags": [1],
    "price": "9.5",
    "ok": True,
    "at": "2026-01-01T10:00:00",
}
PYTHON_WORDS = re.compile(r"Warning|\.py\b|\w\(\)|\w=(?!UTC)|\b(None|True|Decimal)\b|(?<![\w'])[a-z]+_[a-z]+")
ALL = "--prefix u/ --allow-scan"

# The mistake, a part of the advice, the command that follows it, and a part of what that prints or stores.
CASES = [
    ("""patch u/1 '{"$inc": {"n": 2}}'""", "use --add", "patch u/1 --add n=2", '"n":2'),
    ("""patch u/1 '{"a.b": 2}'""", "--literal-names", """patch u/1 '{"a.b": 2}' --literal-names""", '"a.b":2'),
    ("count --index by_nobody", "--missing-ok", "count --index by_nobody --missing-ok", "0\n"),
    (
        """patch u/1 '{"address.geo.x": 2}'""",
        'write {"address": {"geo": {"x": ...}}}',
        """patch u/1 '{"address": {"geo": {"x": 2}}}'""",
        '"geo":{"x":2}',
    ),
    (
        """patch u/1 '{"tags.0": 2}'""",
        "to change an element of a list, give the whole list",
        """patch u/1 '{"tags": [2]}'""",
        '"tags":[2]',
    ),
    ("patch u/1 --add n=1 --ttl 1h", "use --set-ttl", "patch u/1 --add n=1 --set-ttl 1h", '"n":1'),
    (
        """patch u/1 --max 'at={"$date": "2027-01-01T10:00"}'""",
        '"$zone": "UTC"',
        """patch u/1 --max 'at={"$date": "2027-01-01T10:00", "$zone": "UTC"}'""",
        "2027",
    ),
    (
        f"""patch-matches {{}} '{{"$addToSet": {{"tags": 2}}}}' {ALL} -y""",
        "use --add-missing",
        f"patch-matches {{}} --add-missing tags=2 {ALL} -y",
        '"tags":[1,2]',
    ),
    ("set u/2 v --ttl 99999d", "or never", "set u/1 v --ttl never", "stored v"),
    ("count --prefix u/*", "use --prefix without the wildcard", "count --prefix u/", "1\n"),
    ("watch u/ --limit 0", "use --prefix", "watch --prefix u/ --present --limit 1", "u/1"),
    ("""query '{"name": "Ann"}' --prefix u/""", "add --allow-scan", f"""query '{{"name": "Ann"}}' {ALL}""", "u/1"),
    (f"""query '{{"ok": "true"}}' {ALL}""", "true or false", f"""query '{{"ok": true}}' {ALL}""", "u/1"),
    (f"""query '{{"_id": 1}}' {ALL}""", "use `ringhold get`", "get u/1", "Ann"),
    (
        f"""query '{{"price": 9.5}}' {ALL}""",
        'write {"$numberDecimal"',
        f"""query '{{"price": {{"$numberDecimal": "9.5"}}}}' {ALL}""",
        "u/1",
    ),
    (f"query {{}} {ALL} --field name,ok", "repeat the option", f"query {{}} {ALL} --field name --field ok", "u/1"),
    (f"query {{}} {ALL} --field *", "omit --field", f"query {{}} {ALL}", "u/1"),
    (f"aggregate {ALL} --sum name", "or --skip-invalid", f"aggregate {ALL} --sum name --skip-invalid", "1\t"),
    (f"aggregate {ALL} --sum price", "write price:number", f"aggregate {ALL} --sum price:number", "9.5"),
    (
        f"aggregate {ALL} --min at:datetime",
        ":datetime:zone=UTC",
        f"aggregate {ALL} --min at:datetime:zone=UTC",
        "1\t2026",
    ),
]


@pytest.fixture
def ringhold(shared_one, monkeypatch, capsysbinary):
    run = runner_for([shared_one.grpc], monkeypatch, capsysbinary)
    run("set", "u/1", json.dumps(RECORD))
    return lambda line, stdin=b"": run("--timeout", "1m", "-o", "plain", *shlex.split(line), stdin=stdin)


@pytest.mark.parametrize(("mistake", "advice", "correction", "result"), CASES, ids=[each[0] for each in CASES])
def test_advice_is_one_line_without_python_and_following_it_works(ringhold, mistake, advice, correction, result):
    (line,) = ringhold(mistake).err.splitlines()
    assert line.startswith(("note: ", "ringhold: "))
    assert advice in line
    assert not PYTHON_WORDS.search(line.partition("To create an index")[0])
    corrected = ringhold(correction)
    assert corrected.code == 0
    assert "note: " not in corrected.err
    changes_record = correction.startswith(("patch", "set"))
    assert result in (b"stored " + ringhold("get u/1").out if changes_record else corrected.out).decode()


def test_a_shell_and_a_transaction_have_the_words_of_commands_and_python_keeps_its_own_words(ringhold, shared_one):
    query = f"query {{}} {ALL} --field name,ok\n".encode()
    assert "note: " in ringhold("shell", stdin=query).err
    assert "pass --literal-names" in ringhold("txn -", stdin=b'\npatch u/1 {"$set":{"a":1}}\n').err
    assert ringhold("txn -", stdin=b'\npatch u/1 {"$set":{"a":1}} --literal-names\n').code == 0
    with Client(shared_one.grpc) as client, pytest.raises(InvalidRequest, match="pass literal_names"):
        client.patch("u/1", {"$set": {"a": 1}})
