"""The console of three nodes, used in Chromium. `make console-test` runs this file."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from hashlib import sha256
from itertools import product
from pathlib import Path
from urllib.parse import urlencode

import pytest
from external.console.browser import NARROW, WIDE, chromium, sign_in
from external.console.lagging import relayed_cluster
from external.console.shop import PAGES, Shop, running_shop
from playwright.sync_api import Browser, Locator, Page, expect
from support.dead_nodes import five_nodes, kill_until_dead
from support.nodes import node_processes, run_ringhold, running_nodes, wait_until

from ringhold import Client, Grant, Right, Role
from ringhold.api.client import DeleteRole, DeleteUser, RevokeToken, Set, User
from ringhold.core.language.documents.json_layout import readable_json
from ringhold.core.language.slicing import finished
from ringhold.node.server.console.value_display import key_text

AXE = Path(__file__).resolve().parents[3] / ".venv" / "axe" / "node_modules" / "axe-core" / "axe.min.js"
MARKUP = "</textarea></pre></title>\"'><img src=x onerror=alert(1)><script>alert(1)</script>{{7*7}}&amp;"
DELICATE = r'{"id":12345678901234567890123,"price":1.50,"price":2.0E+1,"n":NaN,"s":"\u00e9\ud83d","e":{}}'
FAILED_REQUEST = re.compile(
    r"Failed to load resource: (the server responded with a status of (400|401|403|404|412|422|503)|net::)"
)
"""Chromium reports each answer with an error, also those that a page is meant to show."""

expect.set_options(timeout=60_000)


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    with running_shop(tmp_path_factory.mktemp("shop")) as running:
        yield running


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture
def stranger(browser: Browser, shop: Shop) -> Iterator[Page]:
    """A new browser at `/`. Fails the test after an error in a script, a violation of the policy, or an alert."""
    problems: list[str] = []
    with browser.new_context(viewport=WIDE) as context:
        page = context.new_page()
        page.on("console", lambda line: line.type in ("error", "warning") and problems.append(line.text))
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("dialog", lambda dialog: problems.append(f"alert: {dialog.message}"))
        page.goto(f"http://{shop.nodes[0].http}/")
        yield page
    assert [problem for problem in problems if not FAILED_REQUEST.match(problem)] == []


@pytest.fixture
def page(stranger: Page, shop: Shop) -> Page:
    sign_in(stranger, shop.tokens["root"])
    return stranger


def check_looks(page: Page) -> None:
    """In both schemes axe finds nothing serious, and at 360 px nothing but tables scrolls sideways."""
    page.evaluate(AXE.read_text())
    for scheme, size in (("light", WIDE), ("dark", NARROW)):
        page.emulate_media(color_scheme=scheme)
        page.set_viewport_size(size)
        violations = page.evaluate("axe.run({resultTypes: ['violations']})")["violations"]
        serious = [each for each in violations if each["impact"] in ("serious", "critical")]
        assert [(each["id"], node["html"]) for each in serious for node in each["nodes"]] == [], (page.url, scheme)
    assert page.evaluate("document.documentElement.scrollWidth") <= NARROW["width"], page.url


def record_url(shop: Shop, path: str, key: bytes) -> str:
    return shop.url(f"{path}?{urlencode({'key': key_text(key)})}")


def click_twice(button: Locator) -> None:
    """As slowly as a person does. The answer to the first click is held back, as by a distant node."""
    session = button.page.context.new_cdp_session(button.page)
    slow = {"offline": False, "latency": 600, "downloadThroughput": -1, "uploadThroughput": -1}
    session.send("Network.enable")
    session.send("Network.emulateNetworkConditions", slow)
    button.dblclick(delay=100)
    session.detach()


def figure(page: Page, card: str, label: str) -> Locator:
    return page.locator(f"{card} .figures div").filter(has=page.get_by_text(label, exact=True)).locator("dd")


def test_every_page_is_accessible(stranger: Page, shop: Shop) -> None:
    """Each is served without an error, in light and dark, wide and narrow."""
    check_looks(stranger)
    sign_in(stranger, shop.tokens["root"])
    for path in PAGES.values():
        assert stranger.goto(shop.url(path)).status == 200
        expect(stranger.locator("#tree[data-pending]")).to_have_count(0)
        check_looks(stranger)


def test_the_load_is_plotted_and_its_keys_are_named(page: Page, shop: Shop) -> None:
    """Without loading a page again."""
    with shop.load():
        for name in ("operations", "latency", "storage"):
            expect(page.locator(f"#plot-{name} dd").first).to_have_text(re.compile("[1-9]"))
        page.get_by_role("link", name="Activity").click()
        expect(page.locator("#hot-keys")).to_contain_text("customer:0001")
        expect(page.locator("#callers")).to_contain_text("webshop")


@pytest.mark.parametrize(
    "value",
    [
        b"\n\nfirst\n\tsecond \n",
        b"\r\na\r\nb\r\n",
        b"a\r\nb\nc\r",
        bytes(range(256)),
        "\ufeff\x1b\x85\xa0\u202e𝄞".encode(),
        DELICATE.encode(),
        b'\xef\xbb\xbf{ "a" :1.0}\r\n',
    ],
)
def test_a_form_returns_a_value_as_it_was(page: Page, shop: Shop, value: bytes) -> None:
    """Whatever the browser does to line ends and controls, saving it unchanged writes nothing."""
    key = b" k\xff\n"
    shop.client.set(key, value)
    page.goto(record_url(shop, "record/edit", key))
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("status")).to_contain_text("Nothing was changed")


def test_an_edit_a_conflict_and_a_deletion(page: Page, shop: Shop) -> None:
    """What was typed survives a conflict, and replaces the newer version only on request."""
    shop.client.set("note", b"one\r\ntwo")
    page.goto(shop.url("records"))
    page.get_by_label("One key").fill("note")
    page.keyboard.press("Enter")
    page.get_by_role("link", name="Edit").click()
    page.get_by_label("Value").fill("one\nthree")
    shop.client.set("note", b"other")
    page.keyboard.press("Control+Enter")
    expect(page.locator("#error")).to_contain_text("Nothing was saved")
    assert shop.client.get("note").value == b"other"
    check_looks(page)
    page.get_by_role("button", name="Replace version").click()
    expect(page.get_by_role("status")).to_contain_text("saved")
    assert shop.client.get("note").value == b"one\r\nthree"
    page.get_by_role("button", name="Delete this record").click()
    check_looks(page)
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    expect(page.get_by_text("There is no record under this key")).to_be_visible()


def test_the_editor_checks_as_one_types_and_changes_nothing_else(page: Page, shop: Shop) -> None:
    """It leads to the mistake. The record keeps its other bytes, its TTL and its explicit entries."""
    shop.client.set("delicate", DELICATE, indexes={"tag": "x"}, ttl=3_600)
    page.goto(record_url(shop, "record/edit", b"delicate"))
    area, verdict = page.get_by_label("Value"), page.locator("#verdict")
    expect(verdict).to_contain_text("the name at line 4, column 3 is repeated")
    area.fill(area.input_value().replace("NaN,", "NaN"))
    expect(verdict).to_have_text("Not JSON at line 6, column 3: expected a comma or }.")
    check_looks(page)
    page.get_by_role("button", name="Go there").click()
    page.keyboard.press("ArrowLeft")
    page.keyboard.type(', "new": 0.10,')
    expect(verdict).to_contain_text("Valid JSON")
    page.get_by_role("button", name="Indent").click()
    assert '"n": NaN,\n  "new": 0.10,\n' in area.input_value()
    page.get_by_role("button", name="Save").click()
    expect(page.locator("#value")).to_contain_text('"id": 12345678901234567890123,')
    saved = shop.client.get("delicate")
    assert saved.value.decode() == DELICATE.replace("NaN,", 'NaN,"new":0.10,')
    assert (saved.indexes, 0 < saved.ttl_s <= 3_600) == ({"tag": [b"x"]}, True)


def test_the_editor_judges_json_as_nodes_do(page: Page, shop: Shop) -> None:
    """For each text that lacks one character of a valid one, or has another in its place."""
    texts = {
        DELICATE[:at] + new + DELICATE[at + 1 :] for at in range(1, len(DELICATE)) for new in ("", *',:"\\0-e]\t ')
    }
    texts |= {"[" * depth + "]" * depth for depth in (64, 65)} | {"[-Infinity]", "[-NaN]", "{NaN:1}", "[1,]", "[] x"}
    page.goto(shop.url("record/edit"))
    judge = """texts => texts.filter(text => {
        const area = document.getElementById("value");
        area.value = text;
        area.form.elements.notation.dispatchEvent(new Event("change"));
        return area.ariaInvalid === "false";
    })"""
    valid = {text for text in texts if finished(readable_json(text.encode())) is not None}
    assert set(page.evaluate(judge, list(texts))) == valid != set()


def test_markup_stays_text(page: Page, shop: Shop) -> None:
    """In a watch, a scan, a record, its form and a query."""
    page.goto(shop.url("watch?prefix=%3C"))
    expect(page.locator("#watch-state")).to_have_text("watching")
    shop.client.set(MARKUP, MARKUP, indexes={"markup": MARKUP})
    expect(page.locator("#watch tbody .summary")).to_have_text(MARKUP)
    page.get_by_role("link", name=MARKUP).click()
    expect(page.locator("h1")).to_have_text(MARKUP)
    expect(page.locator("#value")).to_have_text(MARKUP)
    page.get_by_role("link", name="Edit").click()
    expect(page.get_by_label("Value")).to_have_value(MARKUP)
    for path in ("records?prefix=%3C", "query?index=markup"):
        page.goto(shop.url(path))
        expect(page.locator(".summary")).to_have_text(MARKUP)
        expect(page.locator("main img, main script")).to_have_count(0)
    shop.client.set(f"markup:{MARKUP}/", json.dumps({MARKUP[:70]: MARKUP[:70]}))
    for path in ("records?prefix=markup:&tree=on&age=0", "filter?prefix=markup:&allow_scan=on"):
        page.goto(shop.url(path))
        expect(page.locator("th.name, .cell")).to_have_text([MARKUP[:70]] * 2)
        expect(page.locator("main img, main script")).to_have_count(0)


def test_a_query_has_pages(page: Page, shop: Shop) -> None:
    """They have each match once."""
    page.get_by_role("link", name="Query").click()
    page.get_by_role("link", name="By index").click()
    page.get_by_role("link", name="by_city").click()
    found = []
    for has_next in (True, True, False):
        expect(page.get_by_role("link", name="Next page")).to_have_count(int(has_next))
        page.wait_for_load_state()
        found += page.locator("a.key").all_text_contents()
        if has_next:
            page.goto(f"http://{shop.nodes[0].http}" + page.get_by_role("link", name="Next page").get_attribute("href"))
    assert found == [match.key.decode() for match in shop.client.find("by_city")]


@pytest.mark.parametrize("has_scripts", [True, False])
def test_the_tree_leads_to_records_and_those_to_a_filter(browser: Browser, shop: Shop, has_scripts: bool) -> None:
    """Without scripts, only the tree needs a click more."""
    with browser.new_context(viewport=WIDE, java_script_enabled=has_scripts) as context:
        page = context.new_page()
        page.goto(shop.url("records"))
        sign_in(page, shop.tokens["root"])
        if not has_scripts:
            page.get_by_role("link", name="Count the records").click()
        for name in ("unicode/", "Nd/"):
            page.locator("#tree").get_by_role("link", name=name).click()
            expect(page.locator("#tree [aria-current]")).to_have_text(name)
        expect(page.locator("#tree .current td").first).to_have_text(str(shop.client.count(prefix="unicode/Nd/")))
        expect(page.get_by_role("row", name="DIGIT SEVEN").first.get_by_role("cell").nth(7)).to_have_text("7.0")
        page.get_by_role("link", name="Filter these").click()
        page.get_by_label("Filter", exact=True).fill('{"numeric": 7, "code": {"$lt": 1700}}')
        page.get_by_role("button", name="Count").click()
        expect(page.locator("a.key")).to_have_text(["unicode/Nd/00037", "unicode/Nd/00667"])
        expect(page.locator("#matches-title")).to_contain_text("2 of 2")
        expect(page.locator("#plan")).to_contain_text("scan")


def test_a_filter_is_checked_planned_and_paged(page: Page, shop: Shop) -> None:
    """The previous page is the one that was shown before."""
    page.get_by_role("link", name="Query").click()
    page.get_by_label("Filter", exact=True).fill("{combining: 230}")
    expect(page.locator("#verdict")).to_have_text("Not JSON at line 1, column 2: expected a name in double quotes.")
    page.get_by_label("Keys that begin with").fill("unicode/")
    page.get_by_label("Filter", exact=True).fill('{"combining": 230}')
    page.keyboard.press("Control+Enter")
    expect(page.locator("#plan")).to_contain_text("the index by_class")
    first = page.locator("a.key").all_text_contents()
    page.get_by_role("link", name="Next page").click()
    page.get_by_role("link", name="Previous page").click()
    expect(page.locator("a.key")).to_have_text(first)
    page.goto(shop.url("query?index=by_class"))
    page.get_by_label("combining equals").fill("1")
    page.get_by_label("code equals").fill("820")
    page.keyboard.press("Enter")
    expect(page.locator("a.key")).to_have_text(["unicode/Mn/00334"])


def test_an_index_is_built_and_a_node_cordoned(page: Page, shop: Shop) -> None:
    """The list follows the build, and the plan comes before the change."""
    page.goto(shop.url("indexes"))
    page.get_by_label("Name").fill("by_name")
    page.get_by_role("textbox", name="Fields").fill("name")
    page.keyboard.press("Enter")
    expect(page.get_by_role("row", name="by_name")).to_contain_text("ready")
    page.goto(shop.url("ring"))
    for action, is_cordoned in (("Cordon", True), ("Uncordon", False)):
        page.get_by_role("link", name=f"{action} node-3", exact=True).click()
        expect(page.get_by_text("Nothing has been changed yet")).to_be_visible()
        assert any(node.cordoned for node in shop.client.admin.topology().nodes) != is_cordoned
        page.get_by_role("button", name=f"{action} node-3").click()
        expect(page.get_by_role("status")).to_contain_text("The change was made")
        expect(page.get_by_text("cordoned", exact=True)).to_have_count(int(is_cordoned))


def test_a_failed_index_leaves_its_buttons_in_view(page: Page, shop: Shop) -> None:
    """The explanation of the failure wraps, so the table is no wider than its card."""
    for key in ("twin/1", "twin/2"):
        shop.client.set(key, '{"name": "Ann"}')
    shop.client.create_index("twins_by_name", prefix="twin/", fields=["name"], unique=True, wait=False)
    page.set_viewport_size({"width": 1280, "height": 720})
    page.goto(shop.url("indexes"))
    expect(page.get_by_role("row", name="twins_by_name")).to_contain_text("does not keep values unique")
    hidden_px = page.locator("#live .scroll").evaluate("box => box.scrollWidth - box.clientWidth")
    shop.client.drop_index("twins_by_name", wait=True)
    shop.client.delete_range(prefix="twin/")
    assert hidden_px == 0


def test_a_user_is_refused_and_signed_out(stranger: Page, shop: Shop) -> None:
    """The session holds at another node, with the user's rights, until its token is revoked."""
    token = shop.client.admin.create_token("dana", description="revoked")
    sign_in(stranger, token)
    expect(stranger.get_by_role("link", name="customer:0001")).to_be_visible()
    stranger.goto(shop.url("record?key=order:00001", node=1))
    expect(stranger.locator("#error")).to_contain_text("dana does not have the permission read")
    check_looks(stranger)
    stranger.goto(shop.url("watch"))
    expect(stranger.locator("#watch-problem")).to_contain_text("does not have the permission watch")
    stranger.goto(shop.url("indexes"))
    with stranger.context.browser.new_context() as context:
        root = context.new_page()
        root.goto(shop.url("access"))
        sign_in(root, shop.tokens["root"])
        root.get_by_role("row", name="revoked").get_by_role("button", name="Revoke token").click()
        root.get_by_role("dialog").get_by_role("button", name="Revoke").click()
        expect(stranger.get_by_role("heading", name="Sign in")).to_be_visible()


def test_signing_out_ends_a_copied_cookie_at_each_node(page: Page, shop: Shop) -> None:
    """Also a watch that runs with it."""
    with page.context.browser.new_context() as context:
        context.add_cookies(page.context.cookies())
        copy = context.new_page()
        assert [copy.goto(shop.url("records", node)).status for node in range(3)] == [200] * 3
        copy.goto(shop.url("watch", node=2))
        expect(copy.locator("#watch-state")).to_have_text("watching")
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_role("status")).to_have_text("You have signed out.")
        check_looks(page)
        shop.client.set("after signing out", "v")
        expect(copy.get_by_text("The session has ended")).to_be_visible()
        assert [copy.goto(shop.url("records", node)).status for node in range(3)] == [401] * 3
    sign_in(page, shop.tokens["root"])


@pytest.mark.parametrize("has_scripts", [True, False])
def test_a_double_click_makes_its_change_once(browser: Browser, shop: Shop, has_scripts: bool) -> None:
    """The page reports that it was made."""
    key, user = f"twice-{has_scripts}", f"twice-{has_scripts}"
    shop.client.admin.change_access(User(user))
    with browser.new_context(viewport=WIDE, java_script_enabled=has_scripts) as context:
        page = context.new_page()
        page.goto(shop.url(f"record/edit?key={key}"))
        sign_in(page, shop.tokens["root"])
        for button in ("Create", "Save"):
            page.goto(shop.url(f"record/edit?key={key}"))
            page.get_by_label("Value").fill(button)
            click_twice(page.get_by_role("button", name=button))
            expect(page.locator("main > .notice:visible")).to_have_text("The record was saved.")
        page.get_by_role("button", name="Delete this record").click()
        click_twice(page.get_by_role("dialog").get_by_role("button", name="Delete"))
        expect(page.locator("main > .notice:visible")).to_have_text("The record was deleted.")
        page.goto(shop.url("access"))
        page.get_by_text("Create a token").click()
        page.get_by_label("For the user").fill(user)
        click_twice(page.get_by_role("button", name="Create token"))
        expect(page.locator("#token")).to_contain_text("rh_")
    assert [token.user for token in shop.client.admin.list_access().tokens].count(user) == 1
    shop.client.admin.change_access(DeleteUser(user))


def test_a_new_token_is_copied_and_a_reload_makes_no_other(page: Page, shop: Shop) -> None:
    """It is shown once, with the ID by which it is revoked."""
    page.context.grant_permissions(["clipboard-read"])
    page.goto(shop.url("access"))
    page.get_by_text("Create a token").click()
    page.get_by_label("For the user").fill("dana")
    page.get_by_label("Description").fill(MARKUP)
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Copy").click()
    expect(page.get_by_role("button", name="Copied")).to_be_visible()
    token = page.evaluate("navigator.clipboard.readText()")
    with Client(shop.nodes[0].grpc, token=token, timeout=60) as client:
        assert client.whoami().user == "dana"
    expect(page.get_by_role("status")).to_contain_text(sha256(token.encode()).hexdigest()[:12])
    check_looks(page)
    page.reload()
    expect(page.get_by_role("status")).to_contain_text("revoke it and create another")
    assert token not in page.content()
    (created,) = [each for each in shop.client.admin.list_access().tokens if each.description == MARKUP]
    shop.client.admin.change_access(RevokeToken(created.id))


def test_a_user_and_a_role_are_replaced_only_on_request(page: Page, shop: Shop) -> None:
    """A comma between grants is refused."""
    admin = shop.client.admin
    admin.change_access(Role("clerk", (Grant(Right.READ, MARKUP.encode()),)), User("carl", ("clerk",)))
    before = admin.list_access()
    page.goto(shop.url("access"))
    page.get_by_text("Add a role").click()
    page.get_by_label("Name of the role").fill("clerk")
    page.get_by_role("textbox", name="Permissions").fill("read:a/, write:a/")
    page.keyboard.press("Enter")
    expect(page.locator("#error")).to_contain_text("would grant the prefix 'a/,'")
    page.get_by_role("textbox", name="Permissions").fill("read:a/ write:a/")
    page.keyboard.press("Enter")
    expect(page.locator("#replace dd")).to_have_text([f"read:{MARKUP}", "read:a/ write:a/"])
    check_looks(page)
    page.get_by_role("link", name="Cancel").click()
    page.get_by_text("Add a user").click()
    page.get_by_label("Name of the user").fill("carl")
    page.get_by_role("textbox", name="Roles").fill("support")
    page.keyboard.press("Enter")
    expect(page.locator("#replace dd")).to_have_text(["clerk", "support"])
    assert admin.list_access() == before
    page.get_by_role("button", name="Replace").click()
    expect(page.get_by_role("row", name="carl")).to_contain_text("support")
    admin.change_access(DeleteUser("carl"), DeleteRole("clerk"))


def test_activity_says_that_it_hides_keys_and_a_refusal_leads_elsewhere(stranger: Page, shop: Shop) -> None:
    """For a user who has only cluster.view."""
    shop.client.admin.change_access(Role("viewer", (Grant(Right.CLUSTER_VIEW),)))
    sign_in(stranger, shop.client.admin.create_user("vera", roles=["viewer"]))
    with shop.load():
        stranger.goto(shop.url("activity"))
        expect(stranger.locator("#callers")).to_contain_text("webshop")
        expect(stranger.locator("#hot-keys")).to_contain_text("Busy keys are hidden")
    check_looks(stranger)
    assert stranger.goto(shop.url("access")).status == 403
    check_looks(stranger)
    stranger.get_by_role("link", name="Go to Overview").click()
    expect(stranger.locator("#health")).to_be_visible()


def test_many_watches_leave_the_console_usable(page: Page, shop: Shop) -> None:
    """They take turns with the browser's six connections, and none of them misses or repeats a change."""
    tabs = [page.context.new_page() for _ in range(7)]
    for number, tab in enumerate(tabs):
        tab.goto(shop.url("watch?prefix=tabs/"))
        expect(tab.locator("#watch-state")).to_contain_text("watching")
        shop.client.set(f"tabs/{number}", "v")
    assert page.goto(shop.url("records")).status == 200
    for number, tab in enumerate(tabs):
        expect(tab.locator("#watch tbody tr")).to_have_count(len(tabs) - number)
        expect(tab.locator("#connection")).to_be_hidden()
    expect(tabs[0].locator("#watch-state")).to_have_text("watching in turns with 6 other tabs, 7 so far")
    for tab in tabs[1:]:
        tab.goto("about:blank")
    expect(tabs[0].locator("#watch-state")).to_have_text("watching, 7 so far")


def test_going_back_to_a_watch_keeps_its_list(page: Page, shop: Shop) -> None:
    """The changes of the meantime are added. After signing out, the tab keeps none of them."""
    page.goto(shop.url("watch?prefix=back/"))
    expect(page.locator("#watch-state")).to_have_text("watching")
    shop.client.set("back/1", MARKUP)
    page.get_by_role("link", name="back/1").click()
    expect(page.locator("#value")).to_have_text(MARKUP)
    shop.client.set("back/2", "v")
    page.go_back()
    expect(page.locator("#watch tbody .summary")).to_have_text(["v", MARKUP])
    check_looks(page)
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    page.wait_for_load_state()
    assert page.evaluate("sessionStorage.length") == 0


def test_going_back_from_a_conflict_keeps_the_typed_text(page: Page, shop: Shop) -> None:
    """Saving it again is again a conflict, so the newer version is not replaced unasked."""
    shop.client.set("draft", "old")
    page.goto(shop.url("record/edit?key=draft"))
    page.get_by_label("Value").fill(MARKUP)
    shop.client.set("draft", "theirs")
    for leave in (page.go_back, page.reload):
        page.get_by_role("button", name="Save").click()
        expect(page.locator("#error")).to_contain_text("Nothing was saved")
        page.wait_for_load_state()
        leave()
        expect(page.locator("#draft")).to_be_visible()
        expect(page.get_by_label("Value")).to_have_value(MARKUP)
    check_looks(page)
    page.get_by_role("button", name="Discard it").click()
    expect(page.get_by_label("Value")).to_have_value("theirs")
    page.get_by_label("Value").fill("merged")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("status")).to_contain_text("saved")
    page.wait_for_load_state()
    page.go_back()
    expect(page.get_by_label("Value")).to_have_value("merged")
    expect(page.locator("#draft")).to_be_hidden()


def test_going_back_restores_no_old_choice(page: Page, shop: Shop) -> None:
    """The value is shown as text after it was saved as Base64, so the old notation would decode it again."""
    shop.client.set("choice", "old")
    page.goto(shop.url("record/edit?key=choice"))
    page.get_by_label("Value").fill("YWJjZA==")
    page.get_by_label("Store it as").select_option("base64")
    for _ in range(2):
        page.get_by_role("button", name="Save").click()
        expect(page.get_by_role("status")).to_contain_text("saved")
        assert shop.client.get("choice").value == b"abcd"
        page.wait_for_load_state()
        page.go_back()
        page.get_by_label("Expires in").fill("1h")
    assert shop.client.get("choice").ttl_s


def test_each_record_has_a_draft_that_outlasts_the_session(page: Page, shop: Shop) -> None:
    """Until it is saved or cancelled. Another user does not get it."""
    keys, value = ("customer:0001", "customer:0002", "customer:0003"), page.get_by_label("Value")
    for key in keys:
        page.goto(shop.url(f"record/edit?{urlencode({'key': key})}"))
        value.fill(f'"draft of {key}"')
    page.context.clear_cookies()
    page.get_by_role("button", name="Save").click()
    sign_in(page, shop.tokens["dana"])
    expect(value).to_have_value(re.compile("city"))
    page.context.clear_cookies()
    page.reload()
    sign_in(page, shop.tokens["root"])
    expect(value).to_have_value(f'"draft of {keys[2]}"')
    for key, before in ((key, shop.client.get(key).value) for key in keys):
        page.goto(shop.url(f"record?key={key}"))
        page.get_by_role("link", name="Edit").click()
        expect(value).to_have_value(f'"draft of {key}"')
        page.get_by_text("Save" if key == keys[0] else "Cancel", exact=True).click()
        page.wait_for_url(re.compile(r"record\?key=[^&]*$"))
        page.get_by_role("link", name="Edit").click()
        page.wait_for_load_state()
        expect(page.locator("#draft")).to_be_hidden()
        assert (shop.client.get(key).value != before) == (key == keys[0])
        shop.client.set(key, before)


def test_the_answer_to_another_form_removes_no_draft(page: Page, shop: Shop) -> None:
    """It says "Nothing was changed", as the answer to the editor can."""
    shop.client.set("kept", "old")
    page.goto(shop.url("record/edit?key=kept"))
    page.get_by_label("Value").fill("mine")
    shop.client.set("kept", "theirs")
    page.get_by_role("button", name="Save").click()
    expect(page.locator("#error")).to_contain_text("Nothing was saved")
    page.wait_for_load_state()
    page.goto(shop.url(f"plan?action=uncordon&node={shop.nodes[0].name}"))
    page.get_by_role("button", name="Uncordon").click()
    expect(page.get_by_role("status")).to_contain_text("Nothing was changed")
    page.wait_for_load_state()
    page.goto(shop.url("record/edit?key=kept"))
    assert page.get_by_label("Value").input_value() == "mine"


def test_a_draft_is_not_shown_in_another_cluster(browser: Browser, tmp_path: Path) -> None:
    """One that answers at the same address later."""
    nodes = node_processes(tmp_path, 1)
    with browser.new_page() as page:
        for _ in range(2):
            with running_nodes(nodes):
                page.goto(f"http://{nodes[0].http}/console/record/edit?key=k")
                assert page.get_by_label("Value").input_value() == ""
                page.get_by_label("Value").fill("draft")
                page.reload()
                expect(page.get_by_label("Value")).to_have_value("draft")
            shutil.rmtree(nodes[0].data_dir)


def test_a_deleted_record_is_created_again_from_its_draft(page: Page, shop: Shop) -> None:
    """With its TTL and its explicit entries."""
    shop.client.set("again", "old", indexes={"tag": "x"}, ttl=3_600)
    page.goto(shop.url("record/edit?key=again"))
    page.get_by_label("Value").fill("new")
    shop.client.delete("again")
    page.reload()
    expect(page.locator("#draft")).to_be_visible()
    page.get_by_role("button", name="Create").click()
    expect(page.locator("#error")).to_contain_text("was deleted")
    page.get_by_role("button", name="Create").click()
    expect(page.get_by_role("status")).to_contain_text("saved")
    saved = shop.client.get("again")
    assert (saved.value, saved.indexes, 0 < saved.ttl_s <= 3_600) == (b"new", {"tag": [b"x"]}, True)


def test_signing_in_on_a_second_tab_keeps_the_forms_of_the_first(stranger: Page, shop: Shop) -> None:
    """Both tabs have shown the sign-in form before."""
    second = stranger.context.new_page()
    second.goto(shop.url("records"))
    sign_in(stranger, shop.tokens["root"])
    stranger.goto(shop.url("record/edit?key=tabs"))
    sign_in(second, shop.tokens["root"])
    stranger.get_by_role("button", name="Create").click()
    expect(stranger.get_by_role("status")).to_contain_text("saved")


def test_long_names_push_no_cell_off_the_screen(page: Page, shop: Shop) -> None:
    """On a phone and on a laptop."""
    name, admin = "long" * 16, shop.client.admin
    admin.change_access(Role(name, (Grant(Right.READ, f"{name}/".encode()),)))
    admin.create_user(name, roles=[name, "support"])
    shop.client.create_index(name * 2, prefix=f"{name}/", fields=[name])
    for path, size in product(("indexes", "access"), (NARROW, WIDE)):
        page.set_viewport_size(size)
        page.goto(shop.url(path))
        hidden_px = page.locator(".scroll").evaluate_all("all => all.map(box => box.scrollWidth - box.clientWidth)")
        assert set(hidden_px) == {0}, (path, size)
        check_looks(page)
    shop.client.drop_index(name * 2, wait=True)
    admin.change_access(DeleteUser(name), DeleteRole(name))


def test_small_prefixes_nested_columns_and_a_download(page: Page, shop: Shop) -> None:
    """A prefix that is not among the largest can be listed and opened."""
    homes = {f"town/{number:03}/home/1": {"address": {"city": "Lyon" + "n" * number}} for number in range(200)}
    shop.client.batch([Set(key, json.dumps(home)) for key, home in homes.items()])
    page.goto(shop.url("records?prefix=town/&tree=on&age=0"))
    page.get_by_role("link", name="160 smaller").click()
    page.locator("#tree").get_by_role("link", name="000/").wait_for()
    check_looks(page)
    page.locator("#tree").get_by_role("link", name="000/").click()
    expect(page.locator("#tree [aria-current]")).to_have_text("town/000/")
    expect(page.locator("#tree").get_by_role("link", name="home/")).to_be_visible()
    page.get_by_label("Columns").fill("address.city, adress")
    page.keyboard.press("Enter")
    expect(page.locator(".cell")).to_have_text("Lyon")
    expect(page.get_by_text("No record on this page has adress.")).to_be_visible()
    check_looks(page)
    page.get_by_role("link", name="town/000/home/1").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download").click()
    assert download.value.suggested_filename == "town_000_home_1"


@pytest.mark.parametrize("path", ["access", "ring", "indexes"])
def test_the_buttons_of_a_table_are_on_the_screen_of_a_phone(page: Page, shop: Shop, path: str) -> None:
    """Without scrolling sideways."""
    page.set_viewport_size(NARROW)
    page.goto(shop.url(path))
    edges = page.locator(".actions > .quiet").evaluate_all("all => all.map(each => each.getBoundingClientRect().right)")
    assert 0 < min(edges) <= max(edges) <= NARROW["width"]


def test_the_plan_of_a_decommission_knows_of_a_dead_node(browser: Browser, tmp_path: Path) -> None:
    """It gives that node no leaders, and says that the moves to it can't finish."""
    with running_nodes(node_processes(tmp_path, 4, ["--partitions", "16"])) as nodes, browser.new_context() as context:
        page = context.new_page()
        page.goto(f"http://{nodes[0].http}/console/ring")
        expect(page.get_by_text("serving", exact=True)).to_have_count(4)
        expect(page.locator(".ring")).to_contain_text("settled")
        nodes[3].kill()
        expect(page.get_by_text("dead", exact=True)).to_be_visible()
        check_looks(page)
        page.get_by_role("link", name="Decommission node-2").click()
        expect(page.locator("form .notice").first).to_contain_text(re.compile(r"node-4 is down, so \d+ of the moves"))
        expect(page.get_by_role("row", name="node-4").first.get_by_role("cell").nth(1)).to_have_text("0")
        check_looks(page)


def test_a_decommission_is_shown_again_if_a_node_has_died_since_its_plan(browser: Browser, tmp_path: Path) -> None:
    """With the warning. The second confirmation counts."""
    with five_nodes(tmp_path) as (living, dead, leaving), Client(living.grpc) as client, browser.new_page() as page:
        page.goto(f"http://{living.http}/console/ring")
        page.get_by_role("link", name=f"Decommission {leaving.name}").click()
        confirm = page.get_by_role("button", name=f"Decommission {leaving.name}")
        expect(confirm).to_be_visible()
        kill_until_dead(dead, client)
        confirm.click()
        expect(page.get_by_role("alert")).to_contain_text("has changed since the plan")
        expect(page.locator("form .notice").first).to_contain_text(f"{dead.name} is down")
        assert {node.state for node in client.admin.topology().nodes} == {"NORMAL"}
        confirm.click()
        expect(page).to_have_url(re.compile("/console/ring"))
        assert {node.name: node.state for node in client.admin.topology().nodes}[leaving.name] != "NORMAL"


def test_a_node_whose_restart_ends_an_outage_is_not_removed(browser: Browser, tmp_path: Path) -> None:
    """Neither by a plan from before the outage, nor by a new one."""
    with five_nodes(tmp_path) as (living, first, second), Client(living.grpc) as client, browser.new_page() as page:
        kill_until_dead(first, client)
        page.goto(f"http://{living.http}/console/ring")
        page.get_by_role("link", name=f"Remove {first.name}").click()
        confirm = page.get_by_role("button", name=f"Remove {first.name}")
        expect(confirm).to_be_visible()
        kill_until_dead(second, client)
        confirm.click()
        expect(page.get_by_role("alert")).to_contain_text("Start the nodes that are down")
        page.get_by_role("link", name="Go to").click()
        page.get_by_role("link", name=f"Remove {first.name}").click()
        expect(page.get_by_role("alert")).to_contain_text(f"may need {first.name} for a majority")
        expect(confirm).to_have_count(0)
        check_looks(page)
        first.start()
        wait_until(lambda: not client.admin.status().unavailable_partitions, "the outage has ended")


def test_the_overview_names_dead_nodes(stranger: Page, shop: Shop) -> None:
    """Without a quorum too, but only to a user who may see the cluster."""
    page = stranger
    sign_in(page, shop.tokens["root"])
    try:
        shop.nodes[2].kill()
        expect(page.locator("#health-title")).to_contain_text("Degraded")
        expect(figure(page, "#plot-storage", "on all disks")).to_contain_text("at least")
        check_looks(page)
        shop.nodes[1].kill()
        page.goto(shop.url(""))
        expect(page.locator("#health")).to_contain_text("refuses all requests")
        assert page.reload().status == 200
        expect(page.locator("#health")).to_contain_text(re.compile("do not answer: node-2.*node-3"))
        expect(page.locator("#quotas")).to_have_text("Quotas are unknown right now.")
        check_looks(page)
        page.context.clear_cookies()
        assert page.reload().status == 401
        assert "node-" not in page.content()
        sign_in(page, shop.tokens["dana"])
        for path in ("", "ring", "activity"):
            assert page.goto(shop.url(path)).status in (403, 503)
            assert not re.search("node-[23]|order:", page.content())
    finally:
        for node in shop.nodes[1:]:
            if not node.is_running:
                node.start()
        shop.wait_until_healthy()


def test_without_a_quorum_figures_are_unknown(browser: Browser, tmp_path: Path) -> None:
    """No node is called serving, and no advice needs a quorum. The cluster has no users."""
    with running_nodes(node_processes(tmp_path, 3, ["--partitions", "4"])) as nodes, browser.new_context() as context:
        page = context.new_page()
        page.goto(f"http://{nodes[0].http}/")
        expect(figure(page, "#health", "Keys")).to_have_text("0")
        expect(page.get_by_text("serving", exact=True)).to_have_count(3)
        for node in nodes[1:]:
            node.kill()
        for card, label in (("#health", "Keys"), ("#plot-storage", "records"), ("#transactions", "Prepared parts")):
            expect(figure(page, card, label)).to_have_text("unknown")
        expect(page.locator("#health")).to_contain_text("the system group has no leader", ignore_case=True)
        expect(page.locator(".badge.good, #health code")).to_have_count(0)
        check_looks(page)
        page.get_by_role("link", name="Ring", exact=True).click()
        expect(page.get_by_text("Nodes can't be changed")).to_be_visible()
        expect(page.locator(".badge.good, .actions")).to_have_count(0)
        check_looks(page)


def test_nodes_die_while_one_looks(page: Page, shop: Shop) -> None:
    """First another node, then the one that serves the page and a watch. Both recover by themselves."""
    serving, other = shop.nodes[0], shop.nodes[2]
    other.kill()
    expect(page.locator("#health")).to_contain_text(re.compile("does not answer: node-3.*Start it again", re.DOTALL))
    expect(page.locator("#health")).to_contain_text("after 10m")
    check_looks(page)
    other.start()
    expect(page.locator("#health-title")).to_have_text("Healthy")
    watch = page.context.new_page()
    watch.goto(shop.url("watch?prefix=meanwhile"))
    expect(watch.locator("#watch-state")).to_have_text("watching")
    shop.client.set("meanwhile:before", "v")
    expect(watch.locator("#watch tbody tr")).to_have_count(1)
    serving.kill()
    for each in (page, watch):
        expect(each.locator("#connection")).to_contain_text("does not answer")
    expect(page.get_by_role("link", name="Open at node-2")).to_be_visible()
    shop.client.set("meanwhile:down", "v")
    serving.start()
    expect(page.locator("#connection")).to_be_hidden()
    expect(page.locator("#health-title")).to_have_text("Healthy")
    expect(watch.locator("#watch tbody .key")).to_have_text(["meanwhile:down", "meanwhile:before"])


def test_a_lagging_node_is_marked_until_it_has_caught_up(browser: Browser, tmp_path: Path) -> None:
    """The overview says how far it is behind."""
    with relayed_cluster(tmp_path) as cluster, browser.new_context(viewport=WIDE) as context:
        page = context.new_page()
        marked = page.get_by_role("row").filter(has=page.get_by_text("behind", exact=True))
        with cluster.last_node_behind():
            page.goto(f"http://{cluster.nodes[0].http}/")
            expect(page.locator("#health")).to_contain_text(re.compile(r"catching up: node-3 \(\d+ log entr"))
            expect(page.locator("#health-title")).to_contain_text("Degraded")
            expect(marked).to_contain_text("node-3")
            check_looks(page)
        expect(page.locator("#health-title")).to_have_text("Healthy")
        expect(marked).to_have_count(0)


def test_signing_out_says_how_far_it_has_reached(page: Page, shop: Shop) -> None:
    """With a dead node, on a page that renews itself meanwhile. Then without a majority."""
    for killed, message in ((shop.nodes[2], "Some nodes have not confirmed"), (shop.nodes[1], "could not end")):
        page.goto(shop.url(""))
        if not page.context.cookies():
            sign_in(page, shop.tokens["root"])
        killed.kill()
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_role("status")).to_contain_text(message)
        assert page.context.cookies() == []
    check_looks(page)
    for node in shop.nodes[1:]:
        node.start()
    shop.wait_until_healthy()


def test_an_open_node_warns_until_it_has_a_user(browser: Browser, tmp_path: Path) -> None:
    """The warning is accessible, and an Overview that is left open loses it without being loaded again by hand."""
    (node,) = node_processes(tmp_path, 1)
    endpoint = node.grpc
    node.grpc = endpoint.replace("127.0.0.1", "0.0.0.0")
    node.arguments = [
        "--insecure",
        "--trust=everyone",
        "--advertise-grpc",
        endpoint,
        "--partitions",
        "4",
        "--replication-factor",
        "1",
    ]
    with running_nodes([node]), browser.new_context(viewport=WIDE) as context:
        page = context.new_page()
        page.goto(f"http://{node.http}/")
        expect(page.locator("#open")).to_contain_text("ringhold user create root")
        check_looks(page)
        access = context.new_page()
        access.goto(f"http://{node.http}/console/access")
        check_looks(access)
        command = access.locator("#first-user").text_content()
        assert command == page.locator("#open code").text_content()
        sign_in(page, run_ringhold(*shlex.split(command)[1:], "-o", "plain").stdout.strip())
        expect(page.locator("#open")).to_have_count(0)
