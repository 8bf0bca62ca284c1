"""Leaves dead values in every kind of row that a purge must clear. Each is the `secret` of its name."""

import asyncio
import json

import pytest

from ringhold import AsyncClient, Compacted, Get, RingholdError, Set

from .file_search import secret
from .polling import poll_until

COPIES = 6
"""Of each kind, so that they are in several partitions."""

KINDS = ("key", "value", "large", "explicit", "declared", "unique", "overwritten", "expired", "expired unique")
KINDS += ("transaction", "watched")
KINDS_IN_OUTCOMES = ("previous", "read", "failed build")
"""A purge waits for these until no retry can come."""

LIVE = "live"


def names_of(kinds: tuple[str, ...]) -> list[str]:
    return [f"{kind} {number}" for kind in kinds for number in range(COPIES)]


def kinds_of(names: list[str]) -> set[str]:
    return {name.rpartition(" ")[0] for name in names}


async def plant(client: AsyncClient) -> bytes:
    """Write and remove the values of KINDS, and write one that stays. Returns a watch's token from before."""
    await client.set("live", secret(LIVE))
    await client.create_index("city", fields=["city"], prefix="user/")
    await client.create_index("email", fields=["email"], prefix="user/", unique=True)
    await client.set("user/live", json.dumps({"email": "live@example.com", "city": "Oslo"}))
    async with await client.watch(prefix="watched/") as watch:
        token = watch.token
    await asyncio.gather(*(_plant_copy(client, number) for number in range(COPIES)))

    async def have_expired() -> bool:
        return not (await client.count(prefix="brief/") or await client.count(prefix="user/brief"))

    await poll_until(have_expired)
    return token


async def _plant_copy(client: AsyncClient, number: int) -> None:
    def text(kind: str) -> str:
        return secret(f"{kind} {number}")

    records = {
        f"key/{text('key')}": "x",
        f"value/{number}": text("value"),
        f"large/{number}": "-" * 9_000 + text("large"),
        f"user/{number}": json.dumps({"city": text("declared"), "email": text("unique")}),
        f"watched/{number}": text("watched"),
    }
    await client.set_many(records)
    await client.set(f"explicit/{number}", "x", indexes={"tag": text("explicit")})
    await client.set(f"overwritten/{number}", text("overwritten"))
    await client.set(f"overwritten/{number}", "new")
    await client.set(f"brief/{number}", text("expired"), ttl=1)
    await client.set(f"user/brief{number}", json.dumps({"email": text("expired unique")}), ttl=1)
    pair = [f"{side}/{number}" for side in ("left", "right", "middle")]
    await client.transact().then(*(Set(key, text("transaction")) for key in pair)).commit()
    for key in (*records, *pair, f"explicit/{number}"):
        await client.delete(key)


async def plant_in_outcomes(client: AsyncClient) -> None:
    """Write and remove the values of KINDS_IN_OUTCOMES."""
    await client.set_many({f"twin/{secret(name)}": '{"n": 1}' for name in names_of(("failed build",))})
    with pytest.raises(RingholdError, match="twin/"):
        await client.create_index("twins", fields=["n"], prefix="twin/", unique=True)
    await client.delete_range(prefix="twin/")
    for number in range(COPIES):
        await client.set_many({f"{kind}/{number}": secret(f"{kind} {number}") for kind in ("previous", "read")})
        await client.delete(f"previous/{number}", return_previous=True)
        await client.transact().then(Get(f"read/{number}"), Set(f"read/{number}", "new")).commit()


async def check_rest_is_intact(client: AsyncClient, token: bytes) -> None:
    """The live records and their indexes are as before, and a watcher from before the purge is told of its gap."""
    assert (await client.get("live")).value == secret(LIVE).encode()
    assert await client.count(prefix="overwritten/") == COPIES
    assert [match.key async for match in client.find("city", "Oslo")] == [b"user/live"]
    with pytest.raises(RingholdError) as refused:
        await client.set("user/other", json.dumps({"email": "live@example.com"}))
    assert refused.value.reason == "DUPLICATE_VALUE"
    with pytest.raises(Compacted):
        await anext(await client.watch(prefix="watched/", token=token))
