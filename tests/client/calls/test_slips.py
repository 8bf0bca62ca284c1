"""The mistakes that people make in a first draft work, raise a helpful error or warn.

Correct programs run undisturbed. In slips.txt and correct_programs.txt, each line of Python is followed by the start
of its outcome, in which " … " stands for any text.
"""

import ast
import asyncio
import inspect
import json
import re
import time
import warnings
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from model.cluster import ModelCluster, client_of
from model.worlds import World
from support.virtual_time import virtual_time

import ringhold
from ringhold import AsyncClient, AsyncResults, Index, RingholdError, RingholdWarning, Set
from ringhold.api.client._core.check_history import SCOPES_MAX

PLAYERS = {
    name: {
        "name": name,
        "team": "red",
        "points": points,
        "active": True,
        "tags": ["new"],
        "contact": {"city": "Oslo", "note": "private"},
    }
    for name, points in {"ann": 1, "bob": 9, "cat": 5}.items()
}


@dataclass
class Contact:
    city: str
    note: str | None = None


@dataclass
class Player:
    name: str
    team: str
    points: int
    active: bool = True
    tags: list[str] = field(default_factory=list)
    contact: Contact | None = None


@dataclass
class Untyped:
    contact: dict[str, str]


@dataclass
class Newer:
    __indexes__ = (Index("by_team", "team"),)

    team: str
    teams: int = 0
    point: int = 0


@dataclass
class WithOptional:
    __indexes__ = (Index("new", "reset_token", "teams"),)

    name: str
    reset_token: str | None = None
    teams: int | None = None


async def keys(results: AsyncResults[Any]) -> list[str]:
    return [each.key.decode() async for each in results]


async def reset(client: AsyncClient) -> None:
    await client.delete_range(whole_cluster=True)
    await client.batch([Set(f"player/{name}", json.dumps(value)) for name, value in PLAYERS.items()])


def names_for(client: AsyncClient) -> dict[str, Any]:
    """The globals of a line."""
    players = client.namespace("player/").with_codec("json")

    async def in_transaction(step):
        async def function(txn):
            step(txn)

        await players.transaction(function)

    def declaring(**attributes):
        return client.collection(make_dataclass("User", [("name", str)], namespace=attributes), prefix="user/")

    def nesting(declaration, **attributes):
        contact = make_dataclass("Contact", [("mail", str, declaration)], namespace=attributes)
        return client.collection(make_dataclass("User", [("contacts", list[contact] | None)]), prefix="user/")

    public = ("AsyncClient", "Compare", "CompareNumber", "Patch", "Set")
    return {name: getattr(ringhold, name) for name in public} | {
        "Index": Index,
        "Player": Player,
        "Untyped": Untyped,
        "client": client,
        "datetime": datetime,
        "declaring": declaring,
        "field": field,
        "in_transaction": in_transaction,
        "keys": keys,
        "matching": lambda wanted: players.query(wanted, allow_scan=True),
        "models": client.collection(Player, prefix="player/"),
        "nesting": nesting,
        "newer": client.collection(Newer, prefix="player/"),
        "optional": client.collection(WithOptional, prefix="player/"),
        "players": players,
        "red": players.query({"team": "red"}),
        "time": time,
    }


async def result_of(line: str, names: dict[str, Any]) -> Any:
    """The value of the last statement, or the keys if that is an iterator."""
    *statements, last = line.split("; ")
    source = "\n".join([*statements, f"result = {last}"])
    running = eval(compile(source, "<slip>", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    if inspect.iscoroutine(running):
        await running
    result = names["result"]
    return await keys(result) if isinstance(result, AsyncResults) else result


async def outcome_of(line: str, client: AsyncClient) -> str:
    """One of `ERROR: MESSAGE`, `warns: MESSAGES` and `returns: VALUE`."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        try:
            result = await result_of(line, names_for(client))
        except Exception as error:
            return f"{type(error).__name__}: {error}"
    assert UserWarning not in {each.category for each in caught}, line
    if caught:
        return "warns: " + " / ".join(str(each.message) for each in caught)
    return f"returns: {result!r}"


def rows_of(table: str) -> list[tuple[str, str]]:
    text = Path(__file__).with_name(table).read_text(encoding="utf-8")
    lines = [each.strip() for each in text.splitlines() if each and not each.startswith("#")]
    return list(zip(lines[::2], lines[1::2], strict=True))


@asynccontextmanager
async def cluster_with_players():
    cluster = ModelCluster(World(0, 1, has_slow_disks=False, limits={}, constants={}, client={}))
    with cluster.installed():
        await cluster.start()
        async with cluster.client() as client:
            await client.create_index("by_team", prefix="player/", fields=["team"])
            await reset(client)
            cluster.served.clear()
            yield cluster, client
    assert not cluster.failures


@pytest.mark.long
@pytest.mark.ci_variants("slips.txt-True", "correct_programs.txt-True")
@pytest.mark.parametrize(
    ("table", "diagnostics"), [("slips.txt", True), ("correct_programs.txt", True), ("correct_programs.txt", False)]
)
@virtual_time
async def test_each_line_has_its_outcome(table, diagnostics):
    """Each gets a new client, because a client gives most warnings only once."""
    wrong = []
    async with cluster_with_players() as (cluster, owner):
        for line, expected in rows_of(table):
            cluster.served.clear()
            async with cluster.client(diagnostics=diagnostics) as client:
                outcome = await outcome_of(line, client)
            if not re.match(".*".join(map(re.escape, expected.split(" … "))), outcome):
                wrong.append(f"{line}\n    {outcome}")
            if "create_index" in line or "ensure_indexes" in line:
                await owner.drop_index("new")
            if re.search("Set|Patch|Delete|Batch|Transact", " ".join(cluster.served)):
                await reset(owner)
    assert not wrong, "\n".join(wrong)


REQUESTS_OF_TWO_CALLS = {
    'client.find("tag", "sale", missing_ok=True)': 2,
    'players.find("by_team", 5, where={"tag": "sale"}, filter={"points": {"$ne": 1}}, missing_ok=True)': 2,
    'players.find("by_team", "blue")': 2,
    'await players.count_matches("by_team", "blue")': 2,
    'players.scan(filter={"points": 77})': 2,
    'matching({"deleted": {"$ne": True}})': 2,
    'await players.query({"team": "blue"}).first()': 2,
    'players.query(fields=["bonus"], order_by="points")': 2,
    'await red.aggregate({"total": {"$sum": "bonus"}})': 2,
    'await client.collection(Player, prefix="numbered/", key_type=int).count()': 4,
    'await players.patch("ann", {"due": 1, "example.com": 1}, literal_names=True)': 2,
    'await players.patch("ann", {"due": 1.5, "contact": {"mail": "ann@example.com"}})': 2,
    'await matching({"team": "blue"}).delete()': 2,
    'await matching({"team": {"$ne": "red"}}).delete()': 3,
    'players.query({"team": "red", "name": "bob"}, order_by="due")': 2,
    'await players.query({"team": "blue", "worker": None}).patch_first({"worker": 1})': 2,
}


@pytest.mark.long
@virtual_time
async def test_by_default_a_correct_call_costs_one_confirmation_at_most():
    async with cluster_with_players() as (cluster, _):
        for line, expected in REQUESTS_OF_TWO_CALLS.items():
            cluster.served.clear()
            async with cluster.client() as client:
                for _ in range(2):
                    await result_of(line, names_for(client))
            sent = [method for method in cluster.served.elements() if "Topology" not in method]
            assert len(sent) == expected, line


HARMFUL_WRITES = [
    'await matching({"taem": {"$ne": "red"}}).delete()',
    'await matching({"taem": None}).patch({"points": 0})',
    'await matching({"$nor": [{"contact.ctiy": "Oslo"}]}).patch({"contact": None})',
    'await matching({"points": {"$ne": "9"}}).patch({"points": 0})',
    'await client.delete_range(start="a", end="z", filter={"taem": {"$nin": ["red"]}})',
    'await client.delete_matches("by_team", "red", filter={"pionts": {"$not": {"$gt": 0}}})',
    'await players.query({"team": "red"}, order_by="points desc").patch_first({"team": "blue"})',
    'await players.patch("ann", {"contact.city": "Rome"})',
    'await client.batch([Patch("player/ann", {"contact.city": "Rome"})])',
    'await client.transact().then(Patch("player/ann", {"contact.city": "Rome"})).commit()',
    'await players.transaction(lambda txn: txn.patch("ann", {"contact.city": "Rome"}))',
    'await players.patch_matches({"team": "red"}, {"contact.note": None})',
    'await red.patch_first({"contact.note": None})',
]


@pytest.mark.long
@virtual_time
async def test_a_harmful_write_is_stopped_every_time():
    async with cluster_with_players() as (_, client):
        before = [each async for each in client.scan()]
        for line in HARMFUL_WRITES * 2:
            with pytest.raises((RingholdError, RingholdWarning, ringhold.ModelMismatch)):
                await result_of(line, names_for(client))
        assert [each async for each in client.scan()] == before


@pytest.mark.long
@virtual_time
async def test_no_earlier_or_concurrent_call_lets_a_misspelled_delete_through():
    async with client_of(diagnostics=True) as client:
        mistaken = client.query({"taem": {"$ne": "red"}}, prefix="player/", allow_scan=True)
        assert await mistaken.delete() == 0
        await reset(client)
        assert await mistaken.count() == len(PLAYERS)
        outcomes = await asyncio.gather(mistaken.delete(), mistaken.delete(), return_exceptions=True)
        assert list(map(type, outcomes)) == [ringhold.InvalidRequest] * 2


@pytest.mark.long
@virtual_time
async def test_samples_are_few_and_stay_within_the_shard_and_the_timeout_of_their_call(monkeypatch):
    """So a prefix for each user costs little, and a partition that is down delays no call to another one."""
    async with client_of(diagnostics=True) as client:
        samples = []
        page = client._sender.core.page

        def recorded(pages, timeout_s):
            samples.append((pages.request.criteria.hash_tag, timeout_s))
            return page(pages, timeout_s)

        monkeypatch.setattr(client._sender.core, "page", recorded)
        for user in range(2 * SCOPES_MAX):
            found = client.query({"team": "red"}, prefix=f"{user}/", hash_tag="a", allow_scan=True, timeout=1)
            assert not await found.exists()
        assert samples == [(b"a", 0.25)] * SCOPES_MAX
