"""The mistakes that people make in a first draft work, raise a helpful error or warn.

In slips.txt, each line of Python is followed by the start of its outcome, in which " … " stands for any text.
"""

import ast
import asyncio
import inspect
import json
import re
import time
import warnings
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from model.cluster import Cluster, client_of
from model.worlds import World
from support.virtual_time import virtual_time

import ringhold
from ringhold import AsyncClient, AsyncResults, Index, Patch, RingholdError, Set
from ringhold.api.client._core.calls import AttemptFailed
from ringhold.api.client._core.hints import PATCHED_NAMES_MAX, PREFIXES_MAX
from ringhold.api.errors import error_for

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


async def keys(results: AsyncResults[Any]) -> list[str]:
    return [each.key.decode() async for each in results]


async def reset(client: AsyncClient) -> None:
    await client.delete_range(prefix="")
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
    if caught:
        return "warns: " + " / ".join(str(each.message) for each in caught)
    return f"returns: {result!r}"


def slips() -> list[tuple[str, str]]:
    text = Path(__file__).with_name("slips.txt").read_text(encoding="utf-8")
    lines = [each.strip() for each in text.splitlines() if each and not each.startswith("#")]
    return list(zip(lines[::2], lines[1::2], strict=True))


@pytest.mark.long
@virtual_time
async def test_each_slip_has_its_outcome():
    """Each gets a new client, because a client gives most warnings only once."""
    cluster = Cluster(World(0, 1, has_slow_disks=False, limits={}, constants={}, client={}))
    wrong = []
    with cluster.installed():
        await cluster.start()
        async with cluster.client() as owner:
            await owner.create_index("by_team", prefix="player/", fields=["team"])
            await reset(owner)
            for line, expected in slips():
                cluster.served.clear()
                async with cluster.client() as client:
                    outcome = await outcome_of(line, client)
                if not re.match(".*".join(map(re.escape, expected.split(" … "))), outcome):
                    wrong.append(f"{line}\n    {outcome}")
                if "create_index" in line:
                    await owner.drop_index("new")
                if re.search("Set|Patch|Delete|Batch|Transact", " ".join(cluster.served)):
                    await reset(owner)
    assert not wrong, "\n".join(wrong)
    assert not cluster.failures


@pytest.mark.long
@virtual_time
async def test_samples_are_few_and_stay_within_the_shard_and_the_timeout_of_their_call(monkeypatch):
    """So a prefix for each user costs little, and a partition that is down delays no call to another one."""
    async with client_of() as client:
        samples = []
        query = client._sender.core.query

        def recorded(request, timeout_s, accept):
            if not request.criteria.filter:
                samples.append((request.criteria.hash_tag, timeout_s))
            return query(request, timeout_s, accept)

        monkeypatch.setattr(client._sender.core, "query", recorded)
        for user in range(2 * PREFIXES_MAX):
            found = client.query({"team": "red"}, prefix=f"{user}/", hash_tag="a", allow_scan=True, timeout=1)
            assert not await found.exists()
        assert samples == [(b"a", 0.25)] * PREFIXES_MAX


@pytest.mark.long
@virtual_time
async def test_a_mistaken_patch_warns_before_it_writes():
    """So with warnings as errors, no record changes."""
    async with client_of() as client:
        await reset(client)
        before = [each async for each in client.scan()]
        for _ in range(2):
            with pytest.raises(UserWarning, match="did you mean '-points'"):
                await client.query({}, order_by="points desc", allow_scan=True).patch_first({"team": "blue"})
        with pytest.raises(UserWarning, match="did you mean 'points'"):
            await client.patch("player/ann", add={"pionts": 1})
        assert [each async for each in client.scan()] == before


@pytest.mark.long
@virtual_time
async def test_correct_patches_cost_few_reads(monkeypatch):
    async with client_of() as client:
        await reset(client)
        reads = []
        get_many = client.get_many

        def recorded(keys, timeout):
            reads.append(keys)
            return get_many(keys, timeout=timeout)

        monkeypatch.setattr(client, "get_many", recorded)
        for number, name in enumerate(PLAYERS):
            await client.patch(f"player/{name}", {"seen": {f"game{number}": True}}, add={"points": 1})
        assert reads == [[b"player/ann"]]
        for length in range(2 * PATCHED_NAMES_MAX):
            await client.patch("words", add={"word" + "s" * length: 1}, upsert=True)
        assert len(reads) <= PATCHED_NAMES_MAX


@pytest.mark.long
@virtual_time
async def test_the_read_before_a_patch_counts_towards_its_timeout(monkeypatch):
    async def unanswered(effect):
        await asyncio.wait([asyncio.Future()], timeout=effect.timeout_s)
        return AttemptFailed(error_for("TIMED_OUT", "no answer"))

    async with client_of() as client:
        monkeypatch.setattr(client._sender.connections, "send", unanswered)
        now = asyncio.get_running_loop().time
        for write in (
            lambda: client.patch("a", {"name": 1}, timeout=4),
            lambda: client.transact().then(Patch("a", {"team": 1})).commit(timeout=4),
        ):
            started_at = now()
            with pytest.raises(RingholdError):
                await write()
            assert now() - started_at < 4.01
