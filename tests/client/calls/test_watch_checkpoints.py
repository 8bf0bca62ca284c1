"""The checkpoints at which a consumer saves its token, and the settings that say how long a token lasts."""

import asyncio
from datetime import timedelta

import pytest
from model.cluster import client_of
from support.virtual_time import pass_time, virtual_time

from ringhold import AsyncClient, ChangeHistory, Compacted, InvalidRequest, SetHistory
from ringhold.api.limits import KIB, MIB
from ringhold.node.state.statemachine import history

pytestmark = pytest.mark.long


async def consume(watch, events: list) -> None:
    """Appends the key of each change, and (token,) at each checkpoint."""
    async for change in watch.with_checkpoints():
        event = (watch.token,) if change is None else change.key
        events.append(event)


async def first_key(client: AsyncClient, token: bytes) -> bytes:
    async with await client.watch(prefix="billing/", token=token) as watch:
        return (await watch.poll(5)).key


@virtual_time
async def test_a_consumer_of_a_quiet_prefix_resumes_from_its_last_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    """The token of its last change is too old by then, and the error says what to do. Idle time adds no checkpoint."""
    monkeypatch.setattr(history, "HISTORY_BYTES_MAX", 4 * KIB)
    async with client_of() as client:
        watch, events = await client.watch(prefix="billing/"), []
        consuming = asyncio.create_task(consume(watch, events))
        await client.set("billing/1", "a")
        await pass_time(5)
        (_,), key, (after_change,) = events
        assert key == b"billing/1"
        for _ in range(6):
            await client.set("elsewhere", "b")
            await pass_time(0.2)
        await pass_time(2)
        watch.close()
        await consuming
        await pass_time(8)  # until the gateway has no changes in memory
        await client.set("billing/2", "c")
        assert await first_key(client, *events[-1]) == b"billing/2"
        with pytest.raises(Compacted, match=r"with_checkpoints.*history_bytes"):
            await first_key(client, after_change)


@virtual_time
async def test_a_busy_consumer_gets_checkpoints_that_resume_after_what_it_has_handled() -> None:
    """There is none during the initial load, whose token is empty."""
    async with client_of() as client:
        await client.set_many({f"billing/old{number}": "a" for number in range(3)})
        watch, keys, checkpoints = await client.watch(prefix="billing/", with_present=True), [], []
        await client.set_many({f"billing/{{new}}{number}": "b" for number in range(3)})
        async for change in watch.with_checkpoints():
            if change is None:
                checkpoints.append((len(keys), watch.token))
                if len(checkpoints) == 1:
                    await client.set_many({f"billing/{{new}}{number}": "c" for number in range(3, 9)})
            else:
                keys.append(change.key)
                await pass_time(0.6)
            if len(keys) == 12:
                break
        assert len(checkpoints) >= 3
        for handled, token in checkpoints:
            assert handled >= 6
            assert await first_key(client, token) == keys[handled]


@virtual_time
async def test_each_setting_of_the_history_changes_by_itself() -> None:
    """The status has them, and what the partitions keep."""
    async with client_of() as client:
        assert (await client.admin.status()).history == ChangeHistory(kept_s=3_300, bytes_max=16 * MIB)
        await client.admin.set_history(duration=timedelta(days=7))
        epoch = (await client.admin.set_history(bytes_max=2**33)).epoch
        assert (await client.admin.change(SetHistory(duration=604_800, bytes_max=2**33))).epoch == epoch
        async with await client.watch("k"):
            await client.set("k", "v")
            await pass_time(10)
            found = (await client.admin.status()).history
        partition = (await client.admin.explain("k")).partition
        assert found == ChangeHistory(604_800, 2**33, 1, KIB, KIB, pytest.approx(10, abs=1), partition)
        for wrong in ({}, {"duration": 59}, {"duration": 60.5}, {"bytes_max": MIB - 1}, {"bytes_max": 2**64}):
            with pytest.raises(InvalidRequest, match="history"):
                await client.admin.set_history(**wrong)
