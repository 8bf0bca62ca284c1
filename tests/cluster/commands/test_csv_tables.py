"""`-o csv` and `import --number-rows`, with a real node."""

import csv
import io
import json

import pytest
from openpyxl import Workbook
from support.command_line import runner_for

from ringhold import Client
from ringhold.api.bulk import FileLayout, ImportEvents, ImportStop, ImportStopped, import_file
from ringhold.api.views import csv_tables

pytestmark = pytest.mark.long

SCAN = ("--prefix", "t/", "--allow-scan", "-o", "csv")
NUMBERED = FileLayout(prefix=b"t/", number_rows=True)


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def client(shared_one):
    with Client([shared_one.grpc], timeout=60) as connected:
        yield connected
        connected.delete_range(whole_cluster=True)


def rows_in(result):
    assert result.code == 0, result.err
    return list(csv.reader(io.StringIO(result.out.decode(), newline="")))


def stored(client):
    return {int(each.key[2:]): json.loads(each.value) for each in client.scan(prefix="t/")}


def test_each_field_has_a_column_also_if_only_the_last_record_has_it(client, run, monkeypatch):
    monkeypatch.setattr(csv_tables, "SPOOLED_BYTES_MAX", 1)
    client.set("t/1", '{"n": -1.50, "home": {"city": "Köln"}, "items": [{"a": 1e5}, {"a": "x"}], "no": null}')
    client.set("t/2", b"\xff raw")
    client.set("t/3", r'{"home.city": "a\n\"b\"\u001b\ud800", "_key": true, "n": NaN}')
    assert rows_in(run("query", *SCAN)) == [
        ["_key", "n", "home.city", "items", "no", "_value", r"home\.city", "_key_2"],
        ["t/1", "-1.50", "Köln", '[{"a":1e5},{"a":"x"}]', "", "", "", ""],
        ["t/2", "", "", "", "", r"\xff raw", "", ""],
        ["t/3", "NaN", "", "", "", "", 'a\n"b"\\x1b\\ud800', "true"],
    ]
    chosen = run("query", *SCAN, "--field", "items.a", "--field", "home", "--field", "none", "--limit", "1")
    assert rows_in(chosen) == [["_key", "items.a", "home", "none"], ["t/1", '[1e5,"x"]', '{"city":"Köln"}', ""]]
    monkeypatch.setattr(csv_tables, "COLUMNS_MAX", 7)
    refused = run("query", *SCAN)
    assert (refused.code, refused.out, "--field" in refused.err) == (1, b"", True)


@pytest.mark.parametrize("command", [["query"], ["query", "--field", "city"], ["aggregate", "--by", "at:hour"]])
def test_bom_puts_one_byte_order_mark_before_the_header(client, run, command):
    client.set("t/1", '{"city": "Köln", "at": "2026-01-31T12:34:56Z"}')
    plain = run(*command, *SCAN)
    assert len(rows_in(plain)) == 2
    assert run(*command, *SCAN, "--bom").out == b"\xef\xbb\xbf" + plain.out
    assert "add -o csv" in run(*command, "--bom").err


def test_no_cell_and_no_name_is_a_formula(client, run):
    texts = {"=1+1": "'=1+1", " @a": "' @a", "-2+3": "'-2+3", "a;=b": "a;'=b", "\t=a": "\t'=a", "-2.50": "-2.50"}
    for number, text in enumerate(texts):
        client.set(f"t/{number}", json.dumps({"=name": text, "n": -1e-7}))
    shown = run("query", *SCAN)
    assert [row[1:] for row in rows_in(shown)] == [["'=name", "n"], *([each, "-1e-07"] for each in texts.values())]
    assert "6 cells got a '" in shown.err
    header, *groups = rows_in(run("aggregate", *SCAN, "--by", "=name", "--sum", "n"))
    assert header == ["'=name", "records", "sum(n)"]
    assert {(name, count, float(total)) for name, count, total in groups} == {(it, "1", -1e-7) for it in texts.values()}
    assert rows_in(run("aggregate", *SCAN)) == [["records"], ["6"]]


def test_other_commands_refuse_csv_before_they_act(client, run):
    client.set("t/1", "{}")
    for words in (
        ("delete", "t/1", "-o", "csv"),
        ("-o", "csv", "get", "t/1"),
        ("query", "{}", "--delete", "-y", *SCAN),
    ):
        assert run(*words).code == 2
    assert client.count(prefix="t/") == 1


def test_numbered_rows_keep_their_keys_when_a_file_is_mended_or_grows(client, run):
    words = ("import", "-", "--format", "csv", "--number-rows", "--prefix", "t/")
    assert run(*words, stdin=b"a,b\n1,x\nbad\n1,x\n").code == 1
    assert stored(client) == {1: {"a": "1", "b": "x"}, 3: {"a": "1", "b": "x"}}
    assert run(*words, stdin=b"a,b\n1,x\n2,y\n1,x\n" + b"3,z\n" * 9).code == 0
    before = stored(client)
    assert (list(before), before[2]) == (list(range(1, 13)), {"a": "2", "b": "y"})
    other = run(*words, stdin=b"a,b\n" + b"9,q\n" * 20)
    assert (other.code, stored(client)) == (1, before)
    assert "--prefix of its own" in other.err
    assert run(*words, "--overwrite", stdin=b"a,b\n9,q\n").code == 0
    assert stored(client) == before | {1: {"a": "9", "b": "q"}}


def test_another_file_fills_no_free_numbers(client, run):
    words = ("import", "-", "--format", "csv", "--number-rows", "--prefix", "t/")
    first = b"a,b\n1,x\n2,x\n3,x\n"
    assert run(*words, stdin=first).code == 0
    client.delete_range(start="t/", end="t/000000000003")
    for rows in (1, 5):
        other = run(*words, stdin=b"a,b\n" + b"9,q\n" * rows)
        assert (other.code, list(stored(client)), "--prefix of its own" in other.err) == (1, [3], True)
    assert (run(*words, "--overwrite", stdin=b"a,b\n9,q\n").code, list(stored(client))) == (1, [3])
    assert (run(*words, stdin=first).code, list(stored(client))) == (0, [1, 2, 3])
    client.delete_range(prefix="t/")
    client.set("t/2026", "{}")
    assert run(*words, stdin=first).code == 0


def test_numbered_rows_are_resumed_with_their_keys(client, tmp_path):
    path = tmp_path / "rows.jsonl"
    path.write_text("".join(f'{{"n": {number}}}\n' for number in range(1, 1_001)))
    stop, notes = ImportStop(), []
    with pytest.raises(ImportStopped, match="--resume"):
        import_file(client, path, NUMBERED, stop=stop, events=ImportEvents(progress=lambda _: stop.request()))
    assert import_file(client, path, NUMBERED, resume=True, events=ImportEvents(note=notes.append)).stored == 1_000
    assert (notes, stored(client)) == (["resuming after line 500"], {each: {"n": each} for each in range(1, 1_001)})


def test_a_record_that_appears_during_the_import_is_not_replaced(client):
    rival = ImportEvents(bad_line=lambda _: client.set("t/000000000003", '"other"'))
    with pytest.raises(ImportStopped, match=r"lines 2-3.*existing records differ"):
        import_file(client, io.BytesIO(b'{"n": 1}\nbad\n{"n": 3}\n'), NUMBERED, events=rival)
    assert stored(client)[3] == "other"


@pytest.mark.parametrize("title", [["Readings"], ["Readings", "", ""]])
def test_a_title_is_no_header_although_no_option_names_a_column(client, tmp_path, title):
    rows = [title, ["a", "b", "c"], ["1", "2", "3"]]
    (tmp_path / "t.csv").write_text("".join(";".join(row) + "\n" for row in rows))
    book = Workbook()
    for row in rows:
        book.active.append(row)
    book.save(tmp_path / "t.xlsx")
    for name in ("t.csv", "t.xlsx"):
        assert import_file(client, tmp_path / name, NUMBERED).stored == 1
        assert stored(client) == {1: {"a": "1", "b": "2", "c": "3"}}


@pytest.mark.parametrize("key", [(), ("--key", "id")])
@pytest.mark.parametrize(
    ("form", "text"), [("csv", b"a\n1\n"), ("jsonl", b'{"a": 1}\n'), ("jsonl", b'{"a": 1}\n' * 30)]
)
def test_the_error_for_a_missing_key_names_the_option(run, key, form, text):
    result = run("import", "-", "--format", form, *key, stdin=text)
    assert (result.code, "--number-rows" in result.err) == (1, True)


def test_a_file_without_a_header_is_refused(client, run):
    words, rows = ("import", "-", "--format", "csv", "--number-rows", "--prefix", "t/"), b"Ann,31\nBob,45\n"
    refused = run(*words, stdin=rows)
    assert (refused.code, "may be the header or a row" in refused.err, stored(client)) == (1, True, {})
    assert (run(*words, "--header-line", "1", stdin=rows).code, len(stored(client))) == (0, 1)
