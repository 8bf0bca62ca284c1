"""The console of a real node over HTTP: sessions, rights, forms, and what pages make of any bytes."""

import html
import re
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from urllib.parse import urlencode

import pytest
from support.console import PlainBrowser, Shown
from support.dead_nodes import five_nodes, kill_until_dead
from support.node_certificates import certificates
from support.nodes import NodeProcess, node_processes, run_ringhold, running_nodes, wait_until

from ringhold import (
    AccessDenied,
    Client,
    Conflict,
    DeleteRole,
    DeleteUser,
    Grant,
    Index,
    InvalidRequest,
    Right,
    RingholdError,
    Role,
    User,
)
from ringhold.api.client import Set
from ringhold.api.limits import MIB
from ringhold.node.server.console.site import ROUTES
from ringhold.node.server.console.value_display import key_text

MARKUP = "\"'><script>alert(1)</script>"
FIELDS = {"key": "a/k", "action": "cordon", "node": "node-1", "index": "tag", "version": 1, "name": "n", "fields": "f"}


@dataclass
class Served:
    node: NodeProcess
    client: Client
    tokens: dict[str, str]

    def browser(self, user: str = "root") -> PlainBrowser:
        browser = PlainBrowser(self.node.http)
        assert browser.sign_in(self.tokens[user]).status == 303
        return browser


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    arguments = ["--partitions", "4", "--replication-factor", "1", "--slow-request-ms", "0.001"]
    with running_nodes(node_processes(tmp_path_factory.mktemp("console"), 1, arguments)) as (node,):
        with Client(node.grpc, timeout=60) as client:
            tokens = {"root": client.admin.create_user("root", roles=["admin"])}
        with Client(node.grpc, token=tokens["root"], timeout=60) as client:
            client.admin.change_access(Role("a", (Grant(Right.READ, b"a/"), Grant(Right.WRITE, b"a/"))))
            tokens["ann"] = client.admin.create_user("ann", roles=["a"])
            tokens["nobody"] = client.admin.create_user("nobody")
            client.create_index("city", prefix="a/", fields=["city"])
            client.set("a/k", "v")
            yield Served(node, client, tokens)
        assert "Traceback" not in node.output


@pytest.mark.long
def test_only_browsers_are_led_to_the_console(served: Served) -> None:
    """Other callers get the JSON of `/`. Each answer of the console has the protective headers."""
    stranger, root = PlainBrowser(served.node.http), served.browser()
    assert stranger.ask("GET", "/", Accept="*/*").headers["Content-Type"] == "application/json"
    assert stranger.ask("GET", "/", Accept="text/html,*/*").headers["Location"] == "/console/"
    style = stranger.get("static/console.css")
    assert stranger.ask("GET", "/console/static/console.css", If_None_Match=style.headers["ETag"]).status == 304
    answers = [
        style,
        stranger.get(""),
        root.get(""),
        root.get("static/../site.py"),
        root.get("record/value", key="a/k"),
    ]
    assert [each.status for each in answers] == [200, 401, 200, 404, 200]
    for each in answers:
        policy = each.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy
        assert "frame-ancestors 'none'" in policy
        assert "unsafe" not in policy
        assert each.headers["X-Content-Type-Options"] == "nosniff"
    assert answers[-1].headers["Content-Type"] == "application/octet-stream"


def test_a_session_is_only_for_the_console_and_ends_with_its_token(served: Served) -> None:
    """Its cookie does not show the token, and signing in leads to no other site."""
    browser, token = PlainBrowser(served.node.http), served.client.admin.create_token("ann", description="short")
    assert [browser.sign_in(wrong).status for wrong in ("rh_wrong", "", "ä")] == [401, 422, 422]
    answer = browser.sign_in(f" {token} ", then="//elsewhere.invalid/console/")
    cookie = answer.headers["Set-Cookie"]
    assert answer.headers["Location"] == "/console/"
    assert {"HttpOnly", "SameSite=Strict", "Path=/console/"} <= set(cookie.split("; "))
    assert token not in cookie
    assert browser.get("record", key="a/k").status == 200
    assert browser.ask("GET", "/v1/kv/a%2Fk").status == 401
    as_token = f"Bearer {browser.headers['Cookie'].partition('=')[2]}"
    assert browser.ask("GET", "/v1/kv/a%2Fk", Authorization=as_token).status == 401
    (listed,) = [each for each in served.client.admin.list_access().tokens if each.description == "short"]
    assert served.browser().post("access", action="revoke_token", name=listed.id).status == 303
    refused = browser.get("record", key="a/k")
    assert (refused.status, refused.form["then"]) == (401, "/console/record?key=a%2Fk")
    assert browser.sign_in(served.tokens["ann"], refused.form["then"]).headers["Location"] == refused.form["then"]
    assert "Max-Age=0" in browser.post("sign-out").headers["Set-Cookie"]


def test_signing_out_ends_the_copies_of_a_cookie(served: Served) -> None:
    """It needs no right. The token and its other sessions stay, and signing out again is no error."""
    browser, other = served.browser("nobody"), served.browser("nobody")
    copy = replace(browser, headers=dict(browser.headers))
    assert copy.get("indexes").status == 200
    proof = copy.proof
    assert browser.post("sign-out").headers["Location"] == "/console/sign-in?ended=everywhere"
    refused = copy.get("indexes")
    assert (refused.status, "The session has ended" in refused.text) == (401, True)
    assert b"UNAUTHENTICATED" in copy.get("watch/events").body
    assert copy.post("sign-out", proof=proof).headers["Location"].endswith("everywhere")
    assert other.get("indexes").status == 200
    assert "You have signed out." in browser.get("sign-in", ended="everywhere").text


def test_each_route_needs_a_user_and_a_right(served: Served) -> None:
    """A user without rights gets only empty forms, and the refusals are in the audit log."""
    stranger, nobody = PlainBrowser(served.node.http), served.browser("nobody")
    stranger.get("")
    allowed = {("GET", ""): 303, ("GET", "indexes"): 200, ("GET", "watch"): 200}
    for (method, path), route in ROUTES.items():
        if route.needs_user:
            fields = FIELDS | {"notation": "lf"} | ({"action": "delete_role"} if path == "access" else {})
            answers = [getattr(each, method.lower())(path, **fields) for each in (stranger, nobody)]
            assert [each.status for each in answers] == [401, allowed.get((method, path), 403)], (method, path)
    assert b"UNAUTHENTICATED" in stranger.get("watch/events").body
    assert b"PERMISSION_DENIED" in nobody.get("watch/events").body
    wait_until(lambda: re.search("request_refused.*nobody", served.node.output), "a refusal is logged")
    assert served.client.get("a/k").value == b"v"


def test_other_sites_cannot_send_forms(served: Served) -> None:
    """A form needs the proof of its own session, and must come from the console's origin."""
    browser, other = served.browser(), served.browser()
    for method, path in ROUTES:
        if method == "POST":
            assert [browser.post(path, proof=proof).status for proof in ("", other.proof)] == [403, 403], path
    form = urlencode({"proof": browser.proof, "key": "forged", "notation": "lf"}).encode()
    for headers in ({"Origin": "http://127.0.0.1:1"}, {"Origin": "null"}, {"Sec_Fetch_Site": "same-site"}):
        assert browser.ask("POST", "/console/record/edit", form, **headers).status == 403
    assert browser.ask("GET", "/console/records", Sec_Fetch_Site="cross-site", Sec_Fetch_Dest="image").status == 403
    assert browser.ask("POST", "/console/record/edit", form, Origin=f"http://{served.node.http}").status == 303


def test_the_overview_counts_transactions(served: Served) -> None:
    """Also while there are none."""
    assert "Prepared parts 0 Oldest \N{EN DASH} Waiting commands 0" in served.browser().get("").text


def test_the_overview_says_when_the_cluster_heals(served: Served) -> None:
    """A new cluster does."""
    assert "Healing after 10m" in served.browser().get("").text


def test_markup_and_controls_stay_text(served: Served) -> None:
    """In keys, values, index entries, descriptions and every field that a page repeats."""
    browser, hostile = served.browser(), f"{MARKUP}\u202e"
    served.client.set(hostile, hostile, indexes={MARKUP: hostile})
    served.client.admin.create_token("ann", description=MARKUP)
    key = key_text(hostile.encode())
    pages = [browser.get(path, key=key, index=MARKUP) for path in ("records", "record", "query", "activity", "access")]
    assert all("<script>alert(1)" in each.text and "\u202e" not in each.text for each in pages)
    names = ("key", "prefix", "index", "equals", "where", "node", "name", "then", "find", "done", "value", "ttl")
    names += ("filter", "order", "columns", "field1", "stored", "tree", "ended", "created", "smaller")
    for method, path in ROUTES:
        if path not in ("sign-out", "watch/events", "record/value"):
            pages.append(getattr(browser, method.lower())(path, action="cordon", **dict.fromkeys(names, MARKUP)))
    assert [each.text for each in pages if b"<script>alert" in each.body or each.status >= 500] == []


@pytest.mark.long
@pytest.mark.parametrize(
    "value",
    [b"", b"\na\n", b"a\r\nb", b"a\r\nb\n", bytes(range(256)) * 4_096, b"<\n" + b"x" * (MIB - 2)],
    ids=["empty", "lf", "crlf", "mixed", "large binary", "large text"],
)
def test_a_value_that_is_not_edited_is_not_written(served: Served, value: bytes) -> None:
    """Its pages stay small, and its download is exact."""
    browser, key = served.browser(), b"\xff\n key "
    version = served.client.set(key, value)
    form = browser.get("record/edit", key=key_text(key)).form
    assert browser.post("record/edit", **form).headers["Location"].endswith("done=unchanged")
    assert served.client.get(key).version == version
    assert len(browser.get("record", key=form["key"]).body) < 100_000
    assert len(browser.get("records", prefix=form["key"]).body) < 10_000
    assert browser.get("record/value", key=form["key"]).body == value


def test_a_unique_index_is_declared_and_shown(served: Served) -> None:
    """The form has a box for it."""
    browser = served.browser()
    assert browser.post("indexes", name="mail", prefix="mail/", fields="mail", unique="on").status == 303
    assert "mail unique" in browser.get("indexes").text
    assert [each.name for each in served.client.list_indexes() if each.unique] == ["mail"]
    served.client.drop_index("mail", wait=True)


def test_a_descending_index_is_declared_and_an_empty_build_is_shown(served: Served) -> None:
    browser = served.browser()
    served.client.set("score/old", "{}")
    assert browser.post("indexes", name="best", prefix="score/", fields="-points, name").status == 303
    served.client.create_index("best", prefix="score/", fields=["-points", "name"])
    assert "'best' got no entries" in browser.get("indexes").text
    for points in (1, 2):
        served.client.set(f"score/{points}", f'{{"points": {points}, "name": "ann"}}')
    assert re.findall(r"(\d), ann", browser.get("query", index="best", **{"from": "0"}).text) == ["2", "1"]
    served.client.drop_index("best", wait=True)


def test_the_editor_says_where_json_is_broken(served: Served) -> None:
    """The form keeps what was typed. It can be saved as text, unless an index covers the key."""
    browser = served.browser()
    for key, status in (("a/broken", 422), ("broken", 303)):
        form = browser.get("record/edit", key=key).form | {"value": '{"n": NaN,\n "ä" 1}'}
        refused = browser.post("record/edit", **form)
        assert "at line 2, column 6" in refused.text
        assert '"ä" 1}' in refused.form["value"]
        assert not served.client.exists(key)
        assert browser.post("record/edit", **form, as_text="on").status == status


def test_an_edit_keeps_the_rest_of_a_record(served: Served) -> None:
    """Line ends, the TTL and explicit entries stay, and derived ones follow."""
    browser = served.browser("ann")
    served.client.set("a/1", b'{\r\n"city": "Lyon"}', indexes={"tag": [b"\xff", 5]}, ttl=3_600)
    before, form = served.client.get("a/1"), browser.get("record/edit", key="a/1").form
    assert browser.post("record/edit", **form | {"value": form["value"].replace("Lyon", "Graz")}).status == 303
    after = served.client.get("a/1")
    assert after.value == b'{\r\n"city": "Graz"}'
    assert after.indexes == before.indexes != {}
    assert served.client.admin.explain("a/1").indexes["city"] == [b"Graz"]
    assert 0 < after.ttl_s <= before.ttl_s
    assert browser.post("record/edit", **browser.get("record/edit", key="a/1").form | {"ttl": "never"}).status == 303
    assert (served.client.get("a/1").ttl_s, served.client.get("a/1").value) == (None, after.value)


def test_only_the_version_that_was_shown_is_changed(served: Served) -> None:
    """After a conflict the form still has what was typed. A new record never replaces one."""
    browser = served.browser()
    old = served.client.set("c", "old")
    form = browser.get("record/edit", key="c").form | {"value": "mine"}
    new = served.client.set("c", "theirs")
    conflict, taken = browser.post("record/edit", **form), browser.post("record/edit", **form | {"version": 0})
    assert (conflict.status, conflict.form["value"], conflict.form["version"]) == (412, "mine", str(new))
    assert (taken.status, taken.form["version"]) == (412, "0")
    assert browser.post("record/delete", key="c", version=old).status == 412
    assert served.client.get("c").value == b"theirs"
    assert browser.post("record/delete", key="c", version=new).status == 303
    assert "There is no record" in browser.get("record", key="c").text


def test_a_record_that_is_deleted_during_an_edit_is_created_whole(served: Served) -> None:
    """With its TTL and the largest explicit entries, also after a further mistake in the form."""
    browser = served.browser()
    served.client.set("again", "old", indexes={f"{n:0128}": bytes([n]) * 1_000 for n in range(31)} | {"n": 5}, ttl=900)
    before, form = served.client.get("again"), browser.get("record/edit", key="again").form
    served.client.delete("again")
    offered = browser.post("record/edit", **form | {"value": "{"}, as_text="on").form
    offered = browser.post("record/edit", **offered).form
    assert browser.post("record/edit", **offered | {"earlier_entries": "_w"}, as_text="on").status == 400
    assert browser.post("record/edit", **offered | {"value": "new"}).status == 303
    after = served.client.get("again")
    assert (after.value, after.indexes, 0 < after.ttl_s <= 900) == (b"new", before.indexes, True)


def test_a_browser_may_restore_no_choice_in_a_form(served: Served) -> None:
    """It restores no text, and the two must belong together."""
    browser = served.browser()
    pages = "".join(
        browser.get(path, **FIELDS).body.decode()
        for method, path in ROUTES
        if method == "GET" and "/events" not in path
    )
    forms = [each for each in re.findall(r"<form.*?</form>", pages, re.DOTALL) if re.search("<select|checkbox", each)]
    assert forms
    assert [each for each in forms if 'autocomplete="off"' not in each.partition(">")[0]] == []


def test_a_second_tab_signs_in_and_the_editor_is_reached_again(served: Served) -> None:
    """The same token keeps the session of the first tab, unless that has ended. Another token replaces it."""
    browser, editor = PlainBrowser(served.node.http), "/console/record/edit?key=a%2Fk"
    second_tab = browser.ask("POST", editor, b"").form
    assert second_tab["then"] == editor
    browser.sign_in(served.tokens["root"])
    first_cookie = dict(browser.headers)
    assert browser.post("sign-in", **second_tab, token=served.tokens["root"]).headers["Location"] == editor
    assert browser.headers == first_cookie
    assert links_of(browser.ask("POST", editor, b"proof=old"))["Back to the editor"] == editor
    browser.post("sign-out")
    for user in ("root", "ann"):
        browser.headers = dict(first_cookie)
        browser.post("sign-in", **second_tab, token=served.tokens[user])
        assert f"User {user}" in browser.get("indexes").text


def test_queries_and_changes_of_access(served: Served) -> None:
    """The forms take the notation of the command line. A session can't lock itself out."""
    browser = served.browser()
    for number in range(3):
        served.client.set(f"q{number}", "v", indexes={"n": number, "parity": str(number % 2)})
    found = browser.get("query", index="n", type="number", where="parity=0", explain="on", **{"from": "1"}).text
    assert (re.findall(r"\bq\d\b", found), "Entries examined" in found) == (["q2"], True)
    assert "Route all partitions" in found
    role = {"action": "put_role", "name": "q", "rights": "read,watch:q query"}
    assert "would also cover the records of 'q0'" in browser.post("access", **role).text
    assert browser.post("access", **role, no_separator="on").status == 303
    assert "omit the wildcard" in browser.post("indexes", name="q", prefix="q/*", fields="a").text
    assert browser.post("access", action="put_user", name="quinn", roles="q").status == 303
    created = browser.post("access", action="put_token", name="quinn", expires_in="1h")
    (token,) = re.findall(r"rh_\S+", browser.ask("GET", created.headers["Location"]).text)
    with Client(served.node.grpc, token=token, timeout=60) as client:
        assert client.get("q1").value == b"v"
    assert "own session" in browser.post("access", action="put_user", name="root").text


def test_a_new_token_is_shown_once_and_only_to_its_session(served: Served) -> None:
    """Neither the address nor the cookie that lead to its page give it away."""
    browser, other = served.browser(), served.browser()
    created = browser.post("access", action="put_token", name="ann")
    address, sealed = created.headers["Location"], created.headers["Set-Cookie"].partition(";")[0]
    other.headers["Cookie"] += f"; {sealed}"
    assert "rh_" not in other.ask("GET", address).text
    first, again = (browser.ask("GET", address).text for _ in range(2))
    (token,) = re.findall(r"rh_\S+", first)
    assert all(f"ID {sha256(token.encode()).hexdigest()[:12]}" in each for each in (first, again))
    assert token not in again + address + sealed


def test_a_form_that_is_sent_twice_gets_its_first_answer(served: Served) -> None:
    """The same form of a page that was loaded again is another request, and so is a form with other text."""
    browser = served.browser()
    form, later = (browser.get("record/edit", key="twice").form | {"value": "v"} for _ in range(2))
    with ThreadPoolExecutor() as pool:
        answers = list(pool.map(lambda _: browser.post("record/edit", **form), range(2)))
    assert [each.headers["Location"] for each in answers] == ["/console/record?key=twice&done=saved"] * 2
    assert [browser.post("record/edit", **each).status for each in (later, form | {"value": "w"})] == [412, 412]
    form = browser.get("record", key="twice").form
    assert [browser.post("record/delete", **form).status for _ in range(2)] == [303, 303]


def test_a_user_or_a_role_is_replaced_only_after_a_question(served: Served) -> None:
    """A new name needs none, and neither does a form that changes nothing."""
    browser = served.browser()
    for fields, other in (
        ({"action": "put_role", "rights": "read:r/"}, {"rights": "read:r/ write:r/"}),
        ({"action": "put_user", "roles": "rita"}, {"roles": "admin"}),
    ):
        assert [browser.post("access", name="rita", **fields).status for _ in range(2)] == [303, 303]
        before = served.client.admin.list_access()
        assert "rita exists. Replace its" in browser.post("access", name="rita", **fields | other).text
        assert served.client.admin.list_access() == before
        assert browser.post("access", name="rita", replace="on", **fields | other).status == 303
        assert served.client.admin.list_access() != before


def test_a_session_keeps_the_permission_admin(served: Served) -> None:
    """It may change its own role in any other way, and also take `admin` from it if another role gives that."""
    admin = served.client.admin
    admin.change_access(Role("deputies", (Grant(Right.ADMIN),)))
    served.tokens["deputy"] = admin.create_user("deputy", roles=["deputies"])
    browser, form = served.browser("deputy"), {"action": "put_role", "name": "deputies", "replace": "on"}
    refused = browser.post("access", **form, rights="read")
    assert ("does not take the permission admin" in refused.text, "was made" in refused.text) == (True, False)
    assert browser.post("access", **form, rights="admin read").status == 303
    admin.change_access(User("deputy", ("deputies", "admin")))
    assert browser.post("access", **form, rights="read").status == 303
    admin.change_access(DeleteUser("deputy"), DeleteRole("deputies"))


def test_a_page_says_truly_what_a_form_has_done(served: Served) -> None:
    """Also if there was nothing to do, or if the page that follows is refused."""
    browser = served.browser()

    def said(path: str, **fields: object) -> str:
        return browser.ask("GET", browser.post(path, **fields).headers["Location"]).text

    for action in ("delete_user", "delete_role", "revoke_token"):
        assert "already gone" in said("access", action=action, name="none")
    for path in ("indexes/drop", "record/delete"):
        assert "already gone" in said(path, name="none", key="none", version=1)
    assert "Nothing was changed" in said("access", action="put_user", name="nobody")
    assert (
        "The role a can't be deleted while user ann has it"
        in browser.post("access", action="delete_role", name="a").text
    )
    served.client.set_many({"twin/1": '{"name": "Ann"}', "twin/2": '{"name": "Ann"}'})
    served.client.create_index("names", prefix="twin/", fields=["name"])
    assert "The old index serves queries" in said("indexes/rebuild", name="names")
    with pytest.raises(RingholdError, match="twins"):
        served.client.create_index("twins", prefix="twin/", fields=["name"], unique=True)
    assert "It answers no query until" in said("indexes/rebuild", name="twins")
    for name in ("names", "twins"):
        assert "The index was dropped" in said("indexes/drop", name=name)
    shown = served.browser("nobody").get("record", key="a/k", done="saved").text
    assert "The record was saved. This page can't be shown: user nobody" in shown


def test_a_user_without_the_permission_query_is_told_that(served: Served) -> None:
    """The console and the client do not advise creating the index, which exists but is hidden."""

    @dataclass
    class Person:
        mail: str
        __indexes__ = (Index("person_mail", "mail", unique=True),)

    shown = served.browser("ann").get("filter", prefix="a/", filter='{"city": "Lyon"}').text
    assert ("You lack the permission query" in shown, "index create" in shown) == (True, False)
    served.client.collection(Person, prefix="people/").ensure_indexes()
    served.client.admin.change_access(Role("reader", (Grant(Right.READ, b"people/"),)))
    with Client(served.node.grpc, token=served.client.admin.create_user("rolf", roles=["reader"])) as client:
        people = client.collection(Person, prefix="people/")
        with pytest.raises(InvalidRequest, match=r"You lack the permission query.*allow_scan$"):
            list(people.query({"mail": "a"}))
        with pytest.raises(AccessDenied, match="permission query"):
            people.count_by_value("person_mail")
        with pytest.raises(AccessDenied, match="permission write"):
            people.set("1", Person("a"))
        served.client.drop_index("person_mail", wait=True)
        served.client.admin.change_access(Role("reader", (Grant(Right.QUERY), Grant(Right.WRITE, b"people/1/"))))
        for call in (lambda: people.count_by_value("person_mail"), lambda: people.set("1/1", Person("a"))):
            with pytest.raises(Conflict, match="does not exist: call ensure_indexes"):
                call()


def test_an_error_page_leads_to_another_page(served: Served) -> None:
    """To its own section only if the user may open that."""
    ann, root = served.browser("ann"), served.browser()
    assert links_of(ann.get("access"))["Go to Records"] == "/console/records"
    assert links_of(ann.get("plan", action="cordon", node="node-1"))["Go to Records"] == "/console/records"
    assert links_of(root.get("plan", action="cordon", node="none"))["Go to Ring"] == "/console/ring"


def test_the_boxes_of_a_compound_index_take_numbers_without_a_type(served: Served) -> None:
    """Also for a range of the next field. A gap between them is an error."""
    browser = served.browser()
    served.client.create_index("seat", prefix="seat/", fields=["row", "place"])
    for row, place in ((1, 2), (1, 10), (2, 2)):
        served.client.set(f"seat/{row}-{place}", f'{{"row": {row}, "place": {place}}}')

    def found(**fields: str) -> list[str]:
        return re.findall(r"seat/(\S+)", browser.get("query", index="seat", **fields).text)

    assert "row equals place equals" in browser.get("query", index="seat").text
    assert found(field1="1") == ["1-2", "1-10"]
    assert found(field1="1", field2="2") == ["1-2"]
    assert found(field1="1", **{"from": "3"}) == ["1-10"]
    assert "field 1 is empty" in browser.get("query", index="seat", field2="2").text
    assert "'saet' is not declared and has no entries" in browser.get("query", index="saet").text
    assert "not declared" not in browser.get("query", index="seat", field1="9").text
    served.client.drop_index("seat", wait=True)


def test_json_has_columns_and_an_indented_form(served: Served) -> None:
    """An edit stores it on one line again. A value that was broken before can get a TTL."""
    browser, stored = served.browser(), b'{"id":12345678901234567890123,"price":1.50,"price":2.50,"n":NaN}'
    served.client.set("j/1", stored)
    assert "Key id price n Size j/1 12345678901234567890123 2.50 NaN" in browser.get("records", prefix="j/").text
    assert "Key n Size j/1 NaN" in browser.get("records", prefix="j/", columns="n").text
    assert stored.decode() in browser.get("records", prefix="j/", stored="on").text
    form = browser.get("record/edit", key="j/1").form
    assert form["value"].startswith('{\r\n  "id": 1234')
    assert (
        "line 3, column 16"
        in browser.post("record/edit", **form | {"value": form["value"].replace("1.5", "1.5 ")}).text
    )
    assert browser.post("record/edit", **form | {"value": form["value"].replace("2.50", "3")}).status == 303
    assert served.client.get("j/1").value == stored.replace(b"2.50", b"3")
    served.client.set("j/2", "{broken")
    assert browser.post("record/edit", **browser.get("record/edit", key="j/2").form | {"ttl": "1h"}).status == 303


def links_of(shown: Shown) -> dict[str, str]:
    found = re.findall(r'<a [^>]*href="([^"#]*)[^>]*>([^<]*)</a>', shown.body.decode())
    return {html.unescape(text): html.unescape(address) for address, text in found}


def test_a_filter_has_a_plan_and_pages_in_both_directions(served: Served) -> None:
    """Without an index it offers a scan and the index. A large number in it is not rounded."""
    browser, large = served.browser(), 2**64
    served.client.batch([Set(f"f/{number:03}", f'{{"n": {large + number}}}') for number in range(120)])
    asked = {"filter": f'{{"n": {{"$gt": {large + 9}}}}}', "prefix": "f/"}
    refused = browser.get("filter", **asked)
    assert "the keys, by a scan" in browser.ask("GET", links_of(refused)["Scan this time"]).text
    form = browser.ask("GET", links_of(refused)["Declare the index…"]).form
    assert browser.post("indexes", name="by_n", prefix=form["prefix"], fields=form["fields"]).status == 303
    wait_until(lambda: browser.get("filter", **asked).status == 200, "the index is built")
    assert "has the sort field 'n desc'" in browser.get("filter", **asked, order="n desc").text
    pages = [browser.get("filter", **asked, order="-n", count="on")]
    assert "Matches 50 of 110" in pages[0].text
    assert "Reads the index by_n" in pages[0].text
    for step in ("Next page", "Next page", "Previous page"):
        pages.append(browser.ask("GET", links_of(pages[-1])[step]))
    numbers = [[int(number) for number in re.findall(r"f/(\d+)", each.text)] for each in pages]
    assert (numbers[0] + numbers[1] + numbers[2], numbers[3]) == (list(range(119, 9, -1)), numbers[1])
    second = browser.ask("GET", links_of(browser.get("records", prefix="f/"))["Next page"])
    assert "f/049" in browser.ask("GET", links_of(second)["Previous page"]).text
    served.client.drop_index("by_n", wait=True)


def test_the_tree_has_totals_and_quotas_and_only_what_the_user_may_read(served: Served) -> None:
    """Without scripts, one link leads to it, and its own links keep it."""
    root, ann = served.browser(), served.browser("ann")
    for key in ("tree/a/1", "tree/a/2", "tree/b:1", "tree/loose", f"tree/{MARKUP}/1"):
        served.client.set(key, "v")
    served.client.admin.set_quota("tree/a/", 1_000)
    shown = root.ask("GET", links_of(root.get("records", prefix="tree/a/"))["Count the records"])
    assert re.search(r"all keys tree/ 5 .* a/ 2 18 B .*% of 1000 B b: 1 9 B other keys 1 11 B", shown.text)
    assert b"<script>alert" not in shown.body
    assert "b: 1 9 B" in root.ask("GET", links_of(shown)["b:"]).text
    assert "Quotas" in root.get("").text
    restricted = ann.get("records/tree").text
    assert ("that you may read" in restricted, " a/ " in restricted, "tree/" in restricted) == (True, True, False)
    served.client.admin.remove_quota("tree/a/")


def test_an_outdated_plan_is_shown_again(served: Served) -> None:
    """A sign-out makes a new epoch and needs no right, so it must not outdate a plan."""
    browser = served.browser()
    form = browser.get("plan", action="uncordon", node="node-1").form
    again = browser.post("plan", **form | {"effects": "of another plan"})
    assert "has changed since the plan" in again.text
    served.browser("nobody").post("sign-out")
    assert browser.post("plan", **again.form).headers["Location"].endswith("done=unchanged")  # it was not cordoned


@pytest.mark.long
def test_a_plan_does_not_outlast_the_death_of_a_node(tmp_path: Path) -> None:
    """A decommission is shown again with its warning, and a removal that would prolong an outage is refused."""
    with five_nodes(tmp_path) as (living, first, second), Client(living.grpc, timeout=60) as client:
        browser = PlainBrowser(living.http)
        decommission = browser.get("plan", action="decommission", node=living.name).form
        kill_until_dead(first, client)
        again = browser.post("plan", **decommission).text
        assert "has changed since the plan" in again
        assert f"{first.name} is down" in again
        removal = browser.get("plan", action="remove", node=first.name).form
        kill_until_dead(second, client)
        for shown in (browser.get("plan", action="remove", node=first.name), browser.post("plan", **removal)):
            assert "too few of the other replicas run" in shown.text
            assert "The plan" not in shown.text
        assert {node.state for node in client.admin.topology().nodes} == {"NORMAL"}


def test_indented_json_may_be_larger_than_a_value(served: Served) -> None:
    """The limit holds for what is stored."""
    browser, text = served.browser(), "x" * (MIB - 8)
    fields = {"key": "j/large", "notation": "compact"}
    assert "at most" in browser.post("record/edit", **fields, value=f'{{\n  "ab": "{text}"\n}}').text
    assert browser.post("record/edit", **fields, value=f'{{\n  "a": "{text}"\n}}').status == 303
    assert len(served.client.get("j/large").value) == MIB
    served.client.delete("j/large")


@pytest.mark.long
def test_a_filter_skips_the_pages_without_a_match(served: Served) -> None:
    """A scan ends its page after some MiB, and the reader should not have to click through those."""
    for number in range(40):
        served.client.set(f"rare/{number:02}", f'{{"n": {number}, "pad": "{"x" * (MIB - 100)}"}}')
    shown = served.browser().get("filter", prefix="rare/", filter='{"n": 39}', allow_scan="on").text
    served.client.delete_range(prefix="rare/")
    assert re.findall(r"rare/(\d+)", shown) == ["39"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("request_line", "fields", "message"),
    [
        ("GET record", "key=", "key is empty"),
        ("GET record", "key=%22%5Cq%22", "is not an escape"),
        ("GET record", "key=%ff", "not UTF-8"),
        ("GET record", "key=a&key=b", "given twice"),
        ("GET records", "page=AAAA", "token"),
        ("GET filter", "filter=%7Ba:1%7D", "FILTER_INVALID"),
        ("GET filter", "allow_scan=on&order=a,-a", "QUERY_INVALID"),
        ("GET records", "columns=" + ",".join("abcdefghijklmnopq"), "at most 16 columns"),
        ("GET ring", "from=-1", "not a whole number"),
        ("GET plan", "action=add_nodes", "action is one of"),
        ("GET query", "index=i&equals=a&prefix=b", "only one of"),
        ("GET query", "index=i&type=date&equals=x", "is not a date"),
        ("GET query", "index=i&where=x", "Conditions"),
        ("POST record/edit", "key=k&notation=base64&value=*", "Base64"),
        ("POST record/edit", "key=k&notation=lf&ttl=soon", "not a time"),
        ("POST record/edit", "key=k&notation=lf&value=100%", "hexadecimal"),
        ("POST indexes", "name=i&fields=a..b", "is invalid"),
        ("POST access", "action=put_role&name=r&rights=fly", "unknown permission"),
        ("POST access", "action=put_role&name=r&rights=read:a/,+write:a/", "only by spaces"),
        ("GET records", "columns=items[0]", "would find nothing"),
        pytest.param("GET records", "columns=a." + "9" * 5_000, "at most 256 bytes", id="a long column"),
        ("POST access", "&" * 100, "at most 24 fields"),
    ],
)
def test_wrong_input_is_explained(served: Served, request_line: str, fields: str, message: str) -> None:
    """On a page, with a status below 500."""
    browser, (method, path) = served.browser(), request_line.split()
    body = f"proof={browser.proof}&{fields}".encode() if method == "POST" else None
    answer = browser.ask(method, f"/console/{path}?{'' if body else fields}", body)
    assert 400 <= answer.status < 500
    assert message in re.search(r'id="error".*', answer.body.decode())[0]


@pytest.mark.long
def test_without_a_quorum_only_those_who_may_see_the_cluster_learn_of_its_nodes(tmp_path: Path) -> None:
    """Its quotas are not shown, because the permission to see them may have been revoked."""
    with running_nodes(node_processes(tmp_path, 3, ["--partitions", "2"])) as nodes:
        with Client(nodes[0].grpc, timeout=60) as client:
            client.admin.set_quota("secret/", 1_000)
            token = client.admin.create_user("root", roles=["admin"])
        root, nobody, stranger = (PlainBrowser(nodes[0].http) for _ in range(3))
        with Client(nodes[0].grpc, token=token, timeout=60) as client:
            nobody.sign_in(client.admin.create_user("nobody"))
        root.sign_in(token)
        assert "secret/" in root.get("").text
        for node in nodes[1:]:  # with two nodes, the survivor might be the only voter of the system group
            node.kill()
        wait_until(lambda: "refuses all requests" in root.get("").text, "the access rules are outdated")
        shown = root.get("")
        assert (shown.status, "secret/" in shown.text, "ringhold node" in shown.text) == (200, False, False)
        assert all(part in shown.text for part in ("2 nodes do not answer: node-", "Keys unknown", "node-1 running"))
        refused = nobody.get("records")
        assert ("User root Sign out" in shown.text, "User nobody Sign out" in refused.text) == (True, True)
        assert (refused.status, links_of(refused).keys() & {"Overview", "Access", "New record"}) == (503, set())
        for path in ("", "ring", "activity"):
            answers = stranger.get(path), nobody.get(path)
            assert [each.text for each in answers if each.status == 200 or "node-2" in each.text] == []


@pytest.mark.long
def test_with_tls_the_cookie_is_secure(tmp_path: Path) -> None:
    """A node with TLS and without users needs no session, and its command for the first user works as it is shown."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "1", "--cluster", "c"])
    node.certificates = certificates(tmp_path / "certs", node.name, cluster="c")
    context = ssl.create_default_context(cafile=node.certificates / "ca.crt")
    context.check_hostname = False
    with running_nodes([node]):
        browser = PlainBrowser(node.http, context)
        assert [browser.get(path).status for path in ("", "ring", "access")] == [200, 200, 200]
        (command,) = re.findall(r"ringhold (user create .*) Copy", browser.get("access").text)
        token = run_ringhold(*command.split(), "-o", "plain").stdout.strip()
        assert "Secure" in browser.sign_in(token).headers["Set-Cookie"].split("; ")


def test_a_setting_turns_it_off(tmp_path: Path) -> None:
    """Then browsers get what other callers do."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "1"])
    node.environment = {"RINGHOLD_CONSOLE": "false"}
    with running_nodes([node]):
        browser = PlainBrowser(node.http)
        assert browser.ask("GET", "/", Accept="text/html").headers["Content-Type"] == "application/json"
        assert browser.get("").status == 404
