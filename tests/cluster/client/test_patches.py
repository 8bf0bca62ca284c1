"""Patches with both clients, their views and the command line, on a real node."""

import asyncio
import json
from dataclasses import dataclass, field
from decimal import Decimal

import pytest
from support.command_line import runner_for

from ringhold import AsyncClient, Client, Get, InvalidRequest, KeyNotFound, Patch

pytestmark = pytest.mark.long


def test_a_view_patches_and_indexes_and_watchers_follow(shared_one):
    """Declared entries are derived again, explicit ones stay, and a value that can't be indexed is refused."""
    with Client([shared_one.grpc]) as client:
        view = client.namespace("patched/").with_codec("json")
        view.create_index("patched_day", fields=["day:date"])
        view.set("1", {"day": "2026-01-01", "n": 0.1}, {"patched_tag": "x"})
        with view.watch("1") as watch:
            record = view.patch("1", {"day": "2026-01-02"}, add={"n": 0.2}, return_record=True)
            assert next(iter(watch)).record.value == record.value == {"day": "2026-01-02", "n": 0.3}
        with pytest.raises(InvalidRequest, match="patched_day"):
            view.patch("1", {"day": "soon"})
        queries = (("patched_day", "2026-01-01"), ("patched_day", "2026-01-02"), ("patched_tag", "x"))
        assert [view.count_matches(*each) for each in queries] == [0, 1, 1]
        version, missing = view.batch([Patch("1", add={"n": Decimal("0.7")}), Patch("2", {})], raise_on_error=False)
        assert (version > record.version, type(missing)) == (True, KeyNotFound)
        assert view.transact().then(Patch("1", '{"day": null}'), Get("1")).commit().results[1].value == {"n": 1}
        assert [view.count_matches(*each) for each in queries] == [0, 0, 1]
        view.drop_index("patched_day", wait=True)


async def test_64_tasks_patch_one_record(shared_one):
    """None sees an error, and none is lost."""
    async with AsyncClient([shared_one.grpc], timeout=60) as client:

        async def patch(number):
            for _ in range(3):
                await client.patch("patched-often", {str(number): True}, add={"n": 1}, upsert=True)

        await asyncio.gather(*map(patch, range(64)))
        assert json.loads((await client.get("patched-often")).value) == {"n": 192, **{str(n): True for n in range(64)}}


def test_the_command_line_patches(shared_one, monkeypatch, capsysbinary):
    """Alone, in a transaction and in the shell, with the exit codes of other writes."""
    run, key = runner_for([shared_one.grpc], monkeypatch, capsysbinary), "patched-by-hand"
    assert run("patch", key, "{}").code == 3
    assert run("patch", key, '{"status": "paid"}', "--add", "total=5", "--upsert").code == 0
    assert run("patch", key, "{}", "--if-absent").code == 6
    for wrong in (
        (),
        ("[]",),
        ("--add", "total"),
        ("--add", "a=x"),
        ("--add", "a=nan"),
        ("--add", "a=1", "--add", "a=2"),
    ):
        assert run("patch", key, *wrong).code == 2, wrong
    assert "not a number" in run("patch", key, "--add", "status=1").err
    assert run("txn", stdin=f"\npatch {key} '{{\"a\": 1}}' --upsert --add total=-0.5\n".encode()).code == 0
    assert run("shell", stdin=f"patch {key} --add a=1\n".encode()).code == 0
    assert run("patch", key, "-", "--show", "-o", "plain", stdin=b'{"status": null}').out == b'{"total":4.5,"a":2}'


def test_the_command_line_edits(shared_one, monkeypatch, capsysbinary):
    """Operands are JSON, and keep their digits."""
    run, key = runner_for([shared_one.grpc], monkeypatch, capsysbinary), "edited-by-hand"
    lists = ("--append", "t=1.10", "--append", 't="a=b"', "--append", "t=7")
    assert run("patch", key, *lists, "--add", 'm="0.10"', "--max", "n=2", "--upsert").code == 0
    for wrong in (("--append", "t=a"), ("--min", "n=1", "--min", "n=2"), ("--set-ttl", "1h", "--ttl", "1h")):
        assert run("patch", key, *wrong).code == 2, wrong
    line = f"patch {key} --remove-where 't={{\"$gt\": 5}}' --add-missing t=1.1 --add m=1 --set-ttl 1h"
    assert run("txn", stdin=f"\n{line}\n".encode()).code == 0
    assert run("shell", stdin=f"patch {key} --min n=1 --remove t=3\n".encode()).code == 0
    assert run("get", key, "-o", "plain").out == b'{"m":"1.10","t":[1.10,"a=b"],"n":1}'


@dataclass
class Wallet:
    balance: Decimal = Decimal(5)
    tags: list[str] = field(default_factory=list)


def test_a_collection_edits_in_the_cluster_or_on_the_loaded_record(shared_one, monkeypatch):
    """It reads only a record that lacks the field. A transaction by a function has the same edits."""
    with Client([shared_one.grpc]) as client:
        wallets = client.collection(Wallet, prefix="edited-wallet/")
        client.set("edited-wallet/1", b"{}")
        wallets.patch("1", add={"balance": Decimal("0.10")}, append={"tags": ["a"]}, ttl=60, keep_ttl=False)
        assert wallets.get("1").ttl_s
        with monkeypatch.context() as patched:
            patched.delattr(Client, "get")
            wallets.patch("1", add={"balance": Decimal("0.20")}, add_missing={"tags": ["a", "b"]}, keep_ttl=False)
        assert (wallets.get("1").value, wallets.get("1").ttl_s) == (Wallet(Decimal("5.30"), ["a", "b"]), None)
        wallets.transaction(lambda txn: txn.patch("1", remove={"tags": ["a"]}, ttl=60, keep_ttl=False))
        client.transaction(lambda txn: txn.patch("edited-wallet/1", maximum={"balance": Decimal("10.00")}))
        assert (wallets.get("1").value, bool(wallets.get("1").ttl_s)) == (Wallet(Decimal(10), ["b"]), True)
        with pytest.raises(TypeError, match="apend"):
            client.transaction(lambda txn: txn.patch("edited-wallet/1", apend={"tags": ["a"]}))
