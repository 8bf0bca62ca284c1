"""TTLs and transactions through both clients, on real nodes."""

import asyncio
import re
from collections.abc import Sequence
from pathlib import Path

import pytest
from support.nodes import NodeProcess, run_ringhold, wait_until

from ringhold import AsyncClient, Client, Compare, Get, KeyNotFound, Record, Set, Touch

GUIDE = Path(__file__).parents[2] / "docs" / "guide" / "ttl-and-transactions.md"


def test_the_guide_prints_what_it_says(
    shared_three: Sequence[NodeProcess], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of its programs runs, and each `print` is followed by its output as a comment."""
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", shared_three[0].grpc)
    for program in re.findall(r"^```python\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE):
        exec(program, {})
        assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", program)


def test_records_expire(shared_three: Sequence[NodeProcess]) -> None:
    """With their index entries. TTLs work in batches, too, and the command line shows them."""
    with Client([node.grpc for node in shared_three]) as client:
        sets = [Set(key, "v", {"kind": "ttl"}, ttl=0.05) for key in ("short", "long")]
        _, version, touched, missing = client.batch([*sets, Touch("long", 3_600), Touch("missing", 1)])
        assert touched == version
        assert isinstance(missing, KeyNotFound)
        wait_until(lambda: not client.exists("short"), "the record has expired")
        (match,) = client.find("kind", "ttl")
        assert match.record.ttl_s == pytest.approx(3_600, abs=200)
        with pytest.raises(KeyNotFound, match="'short'"):
            client.touch("short", 1)
    assert "expires in" in run_ringhold("get", "long", "-o", "table", "--endpoints", shared_three[0].grpc).stdout


async def test_concurrent_transactions_lose_no_update(shared_three: Sequence[NodeProcess]) -> None:
    """Each compares a value and replaces it, or reads the present one."""

    async def append(client: AsyncClient, letter: bytes) -> None:
        value = b""
        while True:
            transaction = client.transact().when(Compare("word", value=value)).then(Set("word", value + letter))
            (found,) = (await transaction.otherwise(Get("word")).commit()).results
            if not isinstance(found, Record):
                return
            value = found.value

    async with AsyncClient([node.grpc for node in shared_three]) as client:
        await client.set("word", "")
        await asyncio.gather(*(append(client, bytes([letter])) for letter in b"abcdefgh"))
        assert bytes(sorted((await client.get("word")).value)) == b"abcdefgh"
