"""Small commands over large records are applied in slices of stored bytes, and delay no other group (P12)."""

import asyncio

import pytest
from support.memory_engine import MemoryEngine
from support.rows import set_of
from support.single_node_groups import leading_groups, propose, rows_of
from support.virtual_time import end_tasks, eventually, virtual_time

from ringhold.api.limits import KIB
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.statemachine import staged
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import decode_outcome
from ringhold.node.state.statemachine.operations import (
    KEEP_HISTORY,
    Condition,
    ConditionKind,
    encode_delete,
    encode_increment,
    encode_operation,
    encode_set,
    encode_touch,
)

pytestmark = pytest.mark.long

VALUE = bytes(64 * KIB)
KEYS = [b"%02d" % number for number in range(90)]
CONFIG = GroupsConfig(applier=ApplierConfig(work_max=2 * len(VALUE)))
PRESENT = Condition(ConditionKind.PRESENT)
MUTATIONS = {
    "touch": lambda key: encode_touch(key, 60_000),
    "increment": lambda key: encode_increment(key, 1),
    "set": lambda key: encode_set(key, b"small"),
    "conditional set": lambda key: encode_set(key, b"small", condition=PRESENT),
    "delete": encode_delete,
}


class MeteredEngine(MemoryEngine):
    """Records for each write its size, and that of the reads before it, in multiples of VALUE."""

    def __init__(self):
        super().__init__()
        self.read, self.costs = 0, []

    def get(self, key):
        return self.get_many([key])[0]

    def get_many(self, keys):
        values = [MemoryEngine.get(self, key) for key in keys]
        self.read += sum(len(value or b"") for value in values)
        return values

    def write(self, batch):
        written = sum(len(value or b"") for value in batch.changes.values())
        self.costs.append((self.read // len(VALUE), written // len(VALUE)))
        self.read = 0
        super().write(batch)


async def fill(groups, engine, *, ttl_ms=0):
    for key in KEYS:
        await propose(groups, 1, encode_set(key, VALUE, ttl_ms=ttl_ms), request_id=key)
    await propose(groups, 1, encode_operation(KEEP_HISTORY, b""), request_id=b"watch")
    engine.costs.clear()


def assert_sliced(engine):
    reads, writes = map(sorted, zip(*engine.costs, strict=True))
    assert sum(reads) >= len(KEYS)
    assert reads[-1] <= staged.KEYS_PER_PREFETCH + 4
    assert writes[-1] <= 3


@pytest.mark.parametrize("kind", MUTATIONS)
@virtual_time
async def test_a_command_is_sliced_by_the_records_that_it_touches(kind):
    """No engine write, and no reading before it, covers more than a few records."""
    engine = MeteredEngine()
    async with leading_groups(engine, config=CONFIG) as replication:
        await fill(replication, engine)
        applied = await propose(replication, 1, *map(MUTATIONS[kind], KEYS), request_id=b"all")
    assert len(decode_outcome(applied.outcome).results) == len(KEYS)
    assert_sliced(engine)


@virtual_time
async def test_expiry_is_sliced():
    """The commands that remove expired records are sliced like those of clients."""
    engine = MeteredEngine()
    async with leading_groups(engine, config=CONFIG) as replication:
        await fill(replication, engine, ttl_ms=1_000)
        await eventually(lambda: not replication.groups.state_machine(1).state.keys)
    assert_sliced(engine)


@virtual_time
async def test_other_groups_go_on_and_the_own_one_keeps_its_order():
    """Later commands of the same group wait for the backlog."""
    engine = MeteredEngine()
    async with leading_groups(engine, config=CONFIG) as replication:
        await fill(replication, engine)
        slow = propose(replication, 1, *map(encode_delete, KEYS), request_id=b"all")
        later = propose(replication, 1, *[set_of(KEYS[-1], b"new")] * 10, request_id=b"later")
        for number in range(3):
            await propose(replication, 2, set_of(b"k"), request_id=b"%d" % number)
        assert not slow.done()
        await later
        assert slow.done()
    assert {key: row.value for key, row in rows_of(engine, 1).items()} == {KEYS[-1]: b"new"}


@virtual_time
async def test_a_restart_continues_within_the_entry():
    """Each operation is applied once, and a retry gets the outcome of all of them."""
    engine = MeteredEngine()
    async with leading_groups(engine, config=CONFIG) as replication:
        await fill(replication, engine)
        deleting = propose(replication, 1, *map(encode_delete, KEYS), request_id=b"all")
        anchor_ms = replication.groups.log_time_ms(1)
        while not load_state(engine, 1).HasField("unfinished"):  # noqa: ASYNC110 - it lasts only for turns of the loop
            await asyncio.sleep(0)
        await end_tasks([deleting])
    assert 0 < len(rows_of(engine, 1)) < len(KEYS)
    async with leading_groups(engine, config=CONFIG) as replication:
        again = await propose(replication, 1, *map(encode_delete, KEYS), request_id=b"all", anchor_ms=anchor_ms)
    versions = [result.version for result in decode_outcome(again.outcome).results]
    assert versions == list(range(len(KEYS) + 1, 2 * len(KEYS) + 1))
