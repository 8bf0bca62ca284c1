"""The queries of a declared index through both clients, views, REST, the command line and the shell, with users."""

import json
from contextlib import closing
from datetime import date
from http.client import HTTPConnection
from urllib.parse import urlencode

import pytest
from support.command_line import runner_for

from ringhold import (
    AccessDenied,
    AnyOf,
    AsyncClient,
    Between,
    Client,
    Conflict,
    Grant,
    InvalidRequest,
    Right,
    Role,
    Set,
)

pytestmark = pytest.mark.long

GRANTS = {
    "ann": (
        *(Grant(right, b"sale/a/") for right in (Right.READ, Right.WRITE, Right.WATCH)),
        Grant(Right.QUERY, b"by_"),
    ),
    "eve": (Grant(Right.READ, b"sale/"), Grant(Right.WRITE, b"sale/a/"), Grant(Right.QUERY, b"by_")),
}
SEVEN = {"number": "7"}


@pytest.fixture(scope="module")
def tokens(shared_one):
    """By user. Ann has the keys sale/a/. Eve may read all sales, and write those of Ann."""
    with Client(shared_one.grpc) as nobody:
        made = {"root": nobody.admin.create_user("root", roles=["admin"])}
    with Client(shared_one.grpc, token=made["root"]) as root:
        for name, grants in GRANTS.items():
            root.admin.change_access(Role(name, grants))
            made[name] = root.admin.create_user(name, roles=[name])
        root.create_index("by_buyer", prefix="sale/", fields=["buyer", "day:date"], wait=True)
        root.create_index("by_day", prefix="sale/", fields=["day:date"], wait=True)
    return made


def sale(number):
    return json.dumps({"buyer": 7 + number % 2, "day": f"2026-01-0{number + 1}"})


@pytest.fixture(autouse=True)
def root(shared_one, tokens):
    """Each test begins with three sales of the buyers 7 and 8 each, in sale/a/ and in sale/b/."""
    with Client(shared_one.grpc, token=tokens["root"]) as client:
        client.delete_range(whole_cluster=True)
        client.batch([Set(f"sale/{shop}/{{t}}{number}", sale(number)) for shop in "ab" for number in range(6)])
        yield client


@pytest.fixture
def ringhold(shared_one, tokens, monkeypatch, capsysbinary):
    monkeypatch.setenv("RINGHOLD_TOKEN", tokens["root"])
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


def test_the_command_line_knows_the_types_of_fields(ringhold, root):
    """JSON has a compound value as an array, which `--leading` takes. Only `--all` deletes the whole index."""

    def run(*words, output="plain"):
        result = ringhold(*words, "-o", output)
        assert result.code == 0, result
        return result.out.decode()

    newest = ("find", "by_buyer", "7", "--desc", "--limit", "1")
    assert run(*newest, "--field", "buyer") == 'sale/b/{t}4\t{"buyer":7}\n'
    value = json.loads(run(*newest, output="json"))["index_value"]
    assert value == [SEVEN, {"date": "2026-01-05"}]
    assert run("find", "by_buyer", "--leading", json.dumps(value)) == "sale/a/{t}4\nsale/b/{t}4\n"
    assert run("count", "--index", "by_buyer", "--group") == "7\t6\n8\t6\n"
    counted = json.loads(run("count", "--index", "by_buyer", "--any", "7", "--any", "8", "--group", output="json"))
    assert counted["counts"][0] == {"value": [SEVEN, {"date": "2026-01-01"}], "count": 2}
    present = run("watch", "--index", "by_buyer", "2026-01-05", "--leading", '["7"]', "--present", "--limit", "1")
    assert "sale/a/{t}4" in present
    assert run("delete-matches", "by_buyer", "7", "--from", "2026-01-02", "--yes") == "4\n"
    for words in ([], ["--prefix", ""], ["--from", ""], ["--leading", "[]"], ["--leading", "7"], ["7", "--all"]):
        assert ringhold("delete-matches", "by_buyer", *words, "--yes").code == 2
    assert root.count() == 8
    assert run("delete-matches", "by_buyer", "--all", "--yes") == "8\n"


def test_the_encoded_value_of_a_match_selects_with_any_option(root):
    """Where only the value of one field fits, it is refused instead of finding nothing."""
    value = next(root.find("by_buyer", 7)).index_value
    assert [each.record.value for each in root.find("by_buyer", value, fields=["buyer"])] == [b'{"buyer":7}'] * 2
    assert root.count_by_value("by_buyer", value) == root.count_by_value("by_buyer", (7, "2026-01-01"))
    with pytest.raises(InvalidRequest, match="compound value"):
        root.count_matches("by_buyer", AnyOf(value, 8))
    assert root.delete_matches("by_buyer", value) == 2


def test_binary_data_that_looks_compound_stays_base64(shared_one, tokens, ringhold, root):
    """In the JSON of the command line and of REST, as in earlier releases."""
    root.set("k", "v", {"hash": b"\xfda\x00\x01"})
    assert json.loads(ringhold("find", "hash", "-o", "json").out)["index_value"] == {"base64": "/WEAAQ=="}
    with closing(HTTPConnection(shared_one.http)) as connection:
        connection.request("GET", "/v1/index/hash", headers={"Authorization": f"Bearer {tokens['root']}"})
        assert json.load(connection.getresponse())["matches"][0]["index_value"] == {"base64": "/WEAAQ=="}


@pytest.mark.parametrize("ignored", [["--stale"], ["--allow-partial"], ["--field", "buyer"], ["--page-token", "x"]])
def test_explain_rejects_options_that_it_would_ignore(ringhold, ignored):
    """It would explain another query than the one that was asked for."""
    result = ringhold("find", "by_buyer", "8", "--explain", *ignored)
    assert (result.code, "--explain can't be combined" in result.err) == (2, True)


def test_the_shell_has_the_queries(ringhold):
    """It reads them from a pipe."""
    lines = [
        "find by_buyer --any 7 --any 9 --where by_day=2026-01-01 --hash-tag t --field buyer",
        "delete-matches by_buyer 7 --yes",
        "count --index by_buyer --group",
        "find by_buyer 8 --explain",
    ]
    result = ringhold("shell", "-o", "plain", stdin="\n".join(lines).encode())
    assert (result.code, result.err) == (0, "")
    shown = ['sale/a/{t}0\t{"buyer":7}', 'sale/b/{t}0\t{"buyer":7}', "6", "8\t6", "fields\tbuyer, day:date"]
    assert result.out.decode().splitlines()[:5] == shown


def test_rest_finds_counts_and_deletes(shared_one, tokens, root):
    """A deletion has a path of its own, and needs a selection or all=true."""

    def ask(line, user="root", **parameters):
        method, path = line.split()
        texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in parameters.items()}
        connection = HTTPConnection(shared_one.http)
        try:
            connection.request(
                method, f"{path}?{urlencode(texts)}", headers={"Authorization": f"Bearer {tokens[user]}"}
            )
            answer = connection.getresponse()
            body = answer.read()
        finally:
            connection.close()
        return answer.status if answer.status != 200 else body if path == "/v1/watch" else json.loads(body)

    page = ask("GET /v1/index/by_buyer", eq="7", fields="day", hash_tag="t", explain=True, limit=1)
    (match,), explained = page["matches"], page["explanation"]
    assert (match["index_value"], match["record"]["value"]) == ([SEVEN, {"date": "2026-01-01"}], '{"day":"2026-01-01"}')
    assert (explained["route"], explained["partitions"], len(explained["nodes"])) == ("ONE_PARTITION", 1, 1)
    assert ask("GET /v1/count/by_buyer", leading=match["index_value"])["count"] == 2
    assert ask("GET /v1/count/by_day", where=[{"index": "by_buyer", "leading": [["7", "9"]]}])["count"] == 6
    assert ask("GET /v1/values/by_buyer")["counts"][0] == {"value": SEVEN, "count": 6}
    assert ask("GET /v1/values/by_buyer", leading=[["7", "8"]])["counts"][0]["value"] == match["index_value"]
    position = ask("GET /v1/watch", index="by_buyer", eq="7", duration="1ms").split()[1].decode()
    assert ask("GET /v1/watch", index="by_buyer", leading=["7"], after=position, duration="1ms").startswith(b"id: ")
    assert ask("GET /v1/watch", index="by_buyer", leading=["7"], eq="soon") == 422
    assert ask("GET /v1/values/by_buyer", "ann") == ask("DELETE /v1/matches/by_buyer", "eve", eq="7") == 403
    for wrong in ({}, {"prefix": ""}, {"from": ""}, {"leading": []}, {"hash_tag": "t"}, {"eq": "7", "all": True}):
        assert ask("DELETE /v1/matches/by_buyer", **wrong) == 422
    assert ask("DELETE /v1/index/by_buyer", all=True) in (404, 405)
    assert ask("DELETE /v1/matches/by_buyer", eq="7", dry_run=True)["count"] == 6
    assert ask("DELETE /v1/matches/by_buyer", "ann", eq="7")["count"] == 3
    assert ask("DELETE /v1/matches/by_buyer", all=True) == {"count": 9, "next_page_token": None}
    assert root.count() == 0


def test_a_restricted_user_learns_and_deletes_nothing_of_other_keys(shared_one, tokens, root):
    """Each answer is the same with and without the hidden records."""

    def answers():
        found = ann.find("by_buyer", AnyOf(7, 8), where={"by_day": Between("2026-01-02")}, fields=["day"], hash_tag="t")
        matches = [(match.key, match.record.value) for match in found]
        dry_run = ann.delete_matches("by_buyer", 7, dry_run=True)
        return matches, found.examined, ann.explain_query("by_buyer", 7), dry_run, shop.count_by_value("by_buyer")

    with Client(shared_one.grpc, token=tokens["ann"]) as ann, Client(shared_one.grpc, token=tokens["eve"]) as eve:
        shop = ann.namespace("sale/a/")
        for refused in (
            lambda: ann.count_by_value("by_buyer"),
            lambda: ann.count_matches("by_buyer", 7, hash_tag="t"),
            lambda: ann.explain_query("by_buyer", 7, where={"secret": 1}),
            lambda: ann.delete_matches("by_buyer", 7, where={"secret": 1}),
            lambda: ann.delete_matches("by_buyer", 7, key_prefix="sale/b/"),
            lambda: eve.delete_matches("by_buyer", 7),
        ):
            with pytest.raises(AccessDenied):
                refused()
        assert eve.delete_matches("by_buyer", (8, "2026-01-02"), key_prefix="sale/a/") == 1
        assert ann.delete_matches("by_buyer", (8, "2026-01-04")) == 1
        with_hidden = answers()
        with ann.watch(index=("by_buyer", 7)) as watch:
            assert root.delete_range(prefix="sale/b/") == 6
            assert answers() == with_hidden
            shop.delete("{t}0")
            assert watch.poll(wait=60).key == b"sale/a/{t}0"
        assert (len(with_hidden[0]), *with_hidden[3:]) == (3, 3, [(7, 3), (8, 1)])


async def test_a_view_of_the_asynchronous_client_stays_in_its_namespace(shared_one, tokens, root):
    """Its watch ends when the index is dropped."""
    async with AsyncClient(shared_one.grpc, token=tokens["root"]) as client:
        shop = client.namespace("sale/a/")
        found = [(each.key, each.record.value) async for each in shop.find("by_buyer", 8, fields=["buyer"], limit=1)]
        assert found == [(b"{t}1", b'{"buyer":8}')]
        assert await shop.count_by_value("by_buyer") == [(7, 3), (8, 3)]
        assert await shop.count_by_value("by_buyer", None, start=8) == [(8, 3)]
        for wanted in (7, AnyOf(7, 8), (7, "2026-01-01")):
            halved = [(value, count // 2) for value, count in await client.count_by_value("by_buyer", wanted)]
            assert await shop.count_by_value("by_buyer", wanted) == halved
        assert sum(each.matches for each in (await shop.explain_query("by_buyer", 8)).nodes) == 6
        for missing in ({}, {"prefix": ""}, {"start": None, "end": None}):
            with pytest.raises(InvalidRequest, match="or whole_index"):
                await shop.delete_matches("by_buyer", **missing)
        assert await shop.delete_matches("by_buyer", 8) == 3
        assert await shop.delete_matches("by_buyer", whole_index=True) == 3
        assert root.count(prefix="sale/b/") == root.count() == 6
        await client.create_index("brief", prefix="sale/", fields=["buyer"], wait=True)
        async with await shop.watch(index=("brief", 7)) as watch:
            await client.drop_index("brief", wait=True)
            with pytest.raises(Conflict, match="was dropped"):
                await watch.poll(wait=60)


LATE = {"day": {"$gte": date(2026, 1, 4)}}
LATE_TEXT = '{"day":{"$gte":{"$date":"2026-01-04"}}}'


def test_views_have_filters_and_a_user_finds_and_deletes_only_its_own_matches(shared_one, tokens, root):
    """A page token is bound to its filter, and a filter that could match nothing is an error."""
    with Client(shared_one.grpc, token=tokens["ann"]) as ann:
        sales = ann.namespace("sale/a/").with_codec("json")
        page = sales.scan(filter=LATE, limit=2)
        assert [each.key for each in page] == [b"{t}3", b"{t}4"]
        assert page.examined >= 5
        assert list(sales.keys(filter=LATE_TEXT, page_token=page.next_page_token)) == [b"{t}5"]
        with pytest.raises(InvalidRequest, match="another query"):
            sales.scan(page_token=page.next_page_token)
        with pytest.raises(InvalidRequest, match="msgpack"):
            sales.with_codec("msgpack").count(filter=LATE)
        with pytest.raises(AccessDenied):
            ann.count(prefix="sale/", filter=LATE)
        matches = ann.find("by_buyer", 8, filter=LATE)
        assert ([each.key for each in matches], matches.examined) == ([b"sale/a/{t}3", b"sale/a/{t}5"], 0)
        assert sales.count_matches("by_buyer", filter=LATE) == sales.count(filter=LATE) == 3
        assert ann.delete_matches("by_buyer", 8, filter=LATE) == 2
        assert sales.delete_range(prefix="", filter=LATE) == 1
    assert (root.count(filter=LATE), root.count(filter={})) == (3, 9)


def test_the_command_line_and_the_shell_have_filters(ringhold, root):
    """An empty one, as from a variable that is not set, deletes nothing."""
    lines = [
        f"scan --prefix sale/b/ --keys-only --desc --limit 1 --filter {LATE_TEXT}",
        """count --filter '{"buyer": {"$in": [7, 9]}}'""",
        f"count --index by_buyer --group --filter {LATE_TEXT}",
        f"find by_buyer 7 --filter {LATE_TEXT}",
        f"delete-matches by_buyer 7 --yes --filter {LATE_TEXT}",
        f"delete --prefix sale/ --dry-run --filter {LATE_TEXT}",
        f"delete --prefix sale/a/ --yes --filter {LATE_TEXT}",
    ]
    result = ringhold("shell", "-o", "plain", stdin="\n".join(lines).encode())
    assert (result.code, result.err) == (0, "")
    shown = ["sale/b/{t}5", "6", "7\t2", "8\t4", "sale/a/{t}4", "sale/b/{t}4", "2", "4", "2"]
    assert result.out.decode().splitlines() == shown
    for wrong, hint in (("", "a filter is JSON"), ('{"day": {"$gtee": 1}}', "did you mean $gte")):
        result = ringhold("delete", "--prefix", "sale/", "--yes", "--filter", wrong)
        assert (result.code, hint in result.err) == (2, True)
    assert ringhold("delete", "sale/a/{t}0", "--filter", LATE_TEXT).code == 2
    assert root.count() == 8


def test_the_command_line_converts_a_text_only_for_an_operand_in_extended_json(ringhold, root):
    root.set("k", '{"price": "10.00"}')
    for operand, holds in (("9", False), ('{"$numberDecimal": "9"}', True)):
        result = ringhold("txn", "-", "-o", "json", stdin=f'field("k", "price") > {operand}\n\nget k\n'.encode())
        assert json.loads(result.out)["succeeded"] is holds


def test_the_command_line_compares_the_read_token_of_a_query(ringhold, root):
    root.set("room/{a}/1", '{"n": 1}')
    asked = ("query", '{"n": 1}', "--prefix", "room/{a}/", "--read-token")
    page = json.loads(ringhold(*asked, "-o", "json").out)
    assert [each["key"] for each in page["records"]] == ["room/{a}/1"]
    assert ringhold(*asked, "-o", "plain").out.decode().splitlines()[0] == page["read_token"]
    comparison = f'unchanged("{page["read_token"]}")'
    assert comparison in ringhold(*asked, "-o", "table").out.decode()
    booking = f"{comparison}\n\nset room/{{a}}/2 x\n".encode()
    assert [ringhold("txn", "-", stdin=booking).code for _ in range(2)] == [0, 6]
    assert ringhold("txn", "-", stdin=b'unchanged("abc")').code == ringhold(*asked, "--count").code == 2


def test_rest_has_filters(shared_one, tokens, root):
    """A filter is no selection of keys or values: a deletion still needs one of those."""

    def ask(method, path, **parameters):
        with closing(HTTPConnection(shared_one.http)) as connection:
            query = urlencode({"filter": LATE_TEXT, **parameters})
            connection.request(method, f"/v1/{path}?{query}", headers={"Authorization": f"Bearer {tokens['root']}"})
            return json.load(connection.getresponse())

    page = ask("GET", "scan", prefix="sale/a/", keys_only="true")
    assert ([each["key"][-1] for each in page["records"]], page["examined"]) == (["3", "4", "5"], 6)
    assert ask("GET", "count")["count"] == ask("GET", "count/by_buyer")["count"] == 6
    assert [each["count"] for each in ask("GET", "values/by_buyer")["counts"]] == [2, 4]
    found = ask("GET", "index/by_buyer", eq="7", fields="buyer")["matches"]
    assert [each["record"]["value"] for each in found] == ['{"buyer":7}'] * 2
    for wrong in ("", b"\xff", "[]", '{"a": {"$regex": "("}}'):
        assert ask("DELETE", "range", prefix="sale/", filter=wrong)["reason"] == "FILTER_INVALID"
    assert ask("DELETE", "range")["reason"] == ask("DELETE", "matches/by_buyer")["reason"] == "QUERY_INVALID"
    assert ask("DELETE", "range", prefix="sale/a/")["count"] == 3
    assert ask("DELETE", "matches/by_buyer", all="true")["count"] == 3
    assert root.count() == 6
