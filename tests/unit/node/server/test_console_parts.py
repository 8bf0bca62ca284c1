"""The parts of the console that need no cluster: its files, sessions, forms and picture, and its checks of browsers."""

import re
import socket
import subprocess
import sys
from hashlib import sha256
from importlib.resources import files
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote_plus

import pytest
from aiohttp import web
from hypothesis import example, given
from hypothesis import strategies as st
from support.console import SECRETS, console_context
from support.rest import rest_node

from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.core.language.slicing import finished, per_slice
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.control.admin.health_advice import HEALTH_ADVICE
from ringhold.node.requests.usage.service import unfinished_error
from ringhold.node.server.console.forms import ESCAPED_BYTE_WORK, decode_form
from ringhold.node.server.console.on_demand import ConsoleOnDemand
from ringhold.node.server.console.pages.activity import stage_spans
from ringhold.node.server.console.pages.cluster import shown_cluster
from ringhold.node.server.console.pages.prefixes import prefix_tree
from ringhold.node.server.console.pages.records import attachment_named
from ringhold.node.server.console.rendering import Templates, static_files
from ringhold.node.server.console.ring_picture import SEGMENTS_MAX, Placements
from ringhold.node.server.console.sessions import SESSION_MS_MAX, session_cookie, session_in
from ringhold.node.server.console.value_display import editable_value, edited_value, key_in_form, key_text, typed_value
from ringhold.node.server.http_connections import serving_http
from ringhold.ring.access import (
    ACCESS_BYTES_MAX,
    ENDED_SESSIONS_MAX,
    SINGLY_ENDED_SESSIONS_MAX,
    AccessRules,
    EndSession,
    Grant,
    RevokeToken,
    Right,
    Role,
    Token,
    User,
    has_ended,
)

ROOT = Path(__file__).resolve().parents[4]
SOURCE = ROOT / "node" / "server" / "console"
TRICKY = st.lists(st.sampled_from([b"\r", b"\n", b"\\", b'"', b" ", b"x41", b"\xff", b"\0", "\xa0".encode()]))


def test_its_files_are_small_installed_and_licensed() -> None:
    """A browser loads at most 200 KB, all from the node."""
    served = dict(static_files())
    assert sum(len(file.content) for file in served.values()) <= 200_000
    installed = Path(str(files("ringhold.node.server.console")))
    for path in (*SOURCE.glob("static/**/*.*"), *SOURCE.glob("templates/*")):
        assert (installed / path.relative_to(SOURCE)).read_bytes() == path.read_bytes()
    assert all(f"{path.partition('-')[0]}-LICENSE.txt" in served for path in served if "/vendor/" in path)
    templates = "".join(path.read_text() for path in SOURCE.glob("templates/*"))
    assert set(re.findall(r"'(static/[^']+)'", templates)) <= served.keys()
    assert (
        re.findall(r"\|\s*safe\b|autoescape|https?://|\sstyle=|\son[a-z]+=|<style|<script(?![^>]*src=)", templates)
        == []
    )


@pytest.mark.exhaustive
def test_a_node_starts_without_it() -> None:
    """Neither the pages nor the library of the templates are imported."""
    code = "import sys, ringhold.node.process.servers; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True).stdout
    loaded = {name.rpartition(".")[2] for name in modules.split() if "jinja2" in name or ".console." in name}
    assert loaded == {"context", "on_demand"}


def test_each_problem_has_advice() -> None:
    """For all reasons that the contract lists."""
    contract = (ROOT / "api" / "proto" / "ringhold" / "v1" / "cluster.proto").read_text()
    names = set(re.findall(r"[A-Z_]{2,}", contract.partition("message HealthProblem")[2].partition("}")[0]))
    assert names - {"HEALTHY"} == {*HEALTH_ADVICE}


def test_a_session_outlasts_the_change_of_a_secret_but_not_its_time() -> None:
    """Another cluster can't read it."""
    cookie = session_cookie("token", SECRETS, 0)
    assert session_in(cookie, ClusterSecrets([b"new", b"secret"]), SESSION_MS_MAX - 1).token == "token"
    assert session_in(cookie, SECRETS, SESSION_MS_MAX) is None
    assert session_in(cookie, ClusterSecrets([b"new"]), 0) is None
    assert [session_in(each, SECRETS, 0) for each in ("", "a", "ä", cookie[4:])] == [None] * 4


@pytest.mark.long
@given(st.permutations(range(ENDED_SESSIONS_MAX + 8)))
def test_no_ended_session_returns_when_the_list_is_full(order: list[int]) -> None:
    """Later sessions go on. The list goes with its token, and an empty one is not encoded: 0.2.0 would reject it."""
    token = Token(bytes(32), "root")
    rules = AccessRules().changed([User("root", ("admin",)), token])
    *ids, later = (session_in(session_cookie("t", SECRETS, ms), SECRETS, 0).id for ms in range(len(order) + 1))
    rules = rules.changed(EndSession(token.id, ids[at]) for at in order)
    ((_, ended),) = rules.ended_sessions
    assert len(ended) == ENDED_SESSIONS_MAX
    assert all(has_ended(each, ended) for each in ids)
    assert not has_ended(later, ended)
    assert "ended_sessions" not in rules.changed([RevokeToken(token.id)]).document()


@pytest.mark.long
def test_ended_sessions_take_no_room_from_users_and_tokens() -> None:
    """Those of many tokens are merged, the oldest first. None of them returns, and later sessions go on."""
    tokens = [Token(sha256(b"%d" % number).digest(), "root") for number in range(1_200)]
    ids = [(2 * number + 2).to_bytes(16) for number in range(len(tokens) * 31)]
    ends = [EndSession(tokens[at // 31].id, each) for at, each in enumerate(ids)]
    rules = AccessRules().changed([User("root", ("admin",)), *tokens, *ends])
    rules = rules.changed([EndSession(tokens[0].id, (1).to_bytes(16))])
    ended = dict(rules.ended_sessions)
    assert sum(len(each) - 1 for each in ended.values()) <= SINGLY_ENDED_SESSIONS_MAX
    assert all(has_ended(each.session_id, ended[each.token_id]) for each in ends)
    assert not has_ended((63).to_bytes(16), ended[tokens[0].id])
    assert not has_ended((2 * len(ids) - 1).to_bytes(16), ended[tokens[-1].id])
    roles = [Role(f"r{number}", (Grant(Right.READ, bytes(1_000)),)) for number in range(640)]
    assert rules.changed(roles).encoded_bytes > ACCESS_BYTES_MAX


@pytest.mark.long
@given(st.binary() | TRICKY.map(b"".join))
@example("\xa0\\".encode())
def test_any_bytes_return_from_a_form(content: bytes) -> None:
    """As a key in one line, and as a value whose line ends the browser replaces."""
    assert key_in_form(key_text(content)) == content
    assert not re.search(r"[\0-\x1f]", key_text(content))
    notation, text = finished(editable_value(content))
    assert finished(edited_value(notation, typed_value(notation, re.sub(r"\r\n?|\n", "\r\n", text)))) == content


@pytest.mark.parametrize("shift", range(7))
async def test_a_slice_of_a_form_may_end_anywhere(shift: int) -> None:
    """Also within an escape or a character."""
    text = "x" * shift + "ä" * (per_slice(ESCAPED_BYTE_WORK) // 2) + " +%"
    assert await decode_form(f"value={quote_plus(text)}&empty".encode()) == {"value": text, "empty": ""}


def test_thousands_of_partitions_make_no_larger_picture() -> None:
    """Its segments show those that have no leader or move, and the list of moves begins with running ones."""
    topology = cluster_pb2.TopologyResponse(
        nodes=[{"name": name} for name in "abc"], partitions=[{"replicas": [0, 1], "leader": 1}] * 4_096
    )
    moves = [{"partition": number, "adding": ["a"], "removing": ["c"], "step": 1} for number in range(100, 4_000)]
    moves[-1]["step"] = cluster_pb2.MOVE_STEP_COPYING
    status = cluster_pb2.StatusResponse(unavailable_partitions=[70], moves=moves)
    segments = list(Placements(topology, status).for_segments())
    assert len(segments) == SEGMENTS_MAX
    assert (segments[1].number, segments[1].has_leader) == (70, False)
    assert segments[2].replicas == [("b", "leader"), ("a", "arriving"), ("c", "leaving")]
    shown = shown_cluster(status)
    assert (len(shown.status.moves), shown.move_count, shown.status.moves[0].partition) == (12, 3_900, 3_999)


@pytest.mark.long
async def test_without_users_it_checks_names_and_certificates_and_edits() -> None:
    """A public name may be one that an attacker points at the node. No request keeps a part of the limits."""
    async with rest_node() as node:
        strict = ConsoleOnDemand(console_context(node.calls, "", needs_certificate=True), node.api.handle)
        interface = ConsoleOnDemand(console_context(node.calls, ""), node.api.handle)
        listener = socket.create_server(("127.0.0.1", 0))
        node.port = listener.getsockname()[1]

        def handle(request: web.BaseRequest):
            return (strict if "Strict" in request.headers else interface).handle(request)

        async with serving_http(web.Application(), handle, [listener], None):
            for header in ("Host: rebound.example.com", "Strict: 1"):
                assert (await node.ask("GET /console/records", None, [header])).status == 403
            await node.ask("PUT /v1/kv/k", b"old", ["Ringhold-TTL: 1h"])
            page = (await node.ask("GET /console/record/edit?key=k")).body.decode()
            fields = "&".join(map("=".join, re.findall(r'name="(\w+)" value="([^"]*)"', page)))
            assert (await node.ask("POST /console/record/edit", b"key=k&notation=lf")).status == 403
            assert (
                await node.ask("POST /console/record/edit", f"{fields}&notation=lf&value=new".encode())
            ).status == 303
            saved = await node.ask("GET /v1/kv/k")
            assert (saved.body, "Ringhold-TTL" in saved.headers) == (b"new", True)
            assert (await node.ask("POST /console/sign-in", None, ["Content-Length: 70000"])).status == 413
        assert node.is_idle


@pytest.mark.parametrize(("led", "unavailable", "coverage"), [(2, [], "all"), (1, [0], "some"), (0, [0, 1], "none")])
def test_sums_cover_only_the_partitions_with_a_leader(led: int, unavailable: list[int], coverage: str) -> None:
    node = {"node": {"name": "a"}, "partitions_led": led}
    status = cluster_pb2.StatusResponse(nodes=[node], unavailable_partitions=unavailable)
    assert shown_cluster(status).coverage == coverage


@pytest.mark.parametrize(
    ("key", "name"),
    [(b"order:1", "order_1"), (b'../a"\r\n;\xff.txt', "a_.txt"), (b"/", "value"), (b"x" * 999, "x" * 200)],
)
def test_a_download_is_named_after_its_key(key: bytes, name: str) -> None:
    """No key can add to the header, or name a directory."""
    assert attachment_named(key) == f"attachment; filename=\"{name}\"; filename*=UTF-8''{name}"


def test_negative_stages_of_a_faulty_node_are_left_out():
    """They could make the sum of all stages zero."""
    assert stage_spans(cluster_pb2.RequestStages(queue_s=1.0, sync_s=-1.0)) == [("queue", 1.0, 0.0, 100.0)]


@pytest.mark.long
async def test_a_count_that_takes_long_leaves_the_tree_pending() -> None:
    """Asking again accepts an older count, so that the node need not begin another one."""

    async def run(_request: object) -> None:
        raise unfinished_error(SimpleNamespace(missing=(), records=12_345))

    visit = SimpleNamespace(key=lambda _: b"a/b/", text=lambda _: "", run=run)
    body = (await Templates().render("prefixes", {"visit": visit, "tree": await prefix_tree(visit)})).decode()
    assert all(part in body for part in ("data-pending=", 'data-age="120"', "12,345 records so far", "age=150"))
