"""What a crash leaves of a group without other replicas: a prefix of its commands with all acknowledged ones."""

import asyncio
from random import Random

import pytest
from simulation.world.loop import simulate
from support.memory_engine import MemoryEngine
from support.rows import delete_of, set_of
from support.single_node_groups import entries_of, leading_groups, open_groups, propose, rows_of, unapplied_entries
from support.virtual_time import run_ready_tasks

from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.replication import GroupsConfig, Replication
from ringhold.node.state.statemachine.contract import load_state

pytestmark = pytest.mark.long


class Writer:
    """Proposes numbered commands to one group, and counts those that were acknowledged."""

    def __init__(self, replicas: Replication, group: int, rng: Random) -> None:
        self.group = group
        self.futures: list[asyncio.Future[object]] = []
        self._replicas = replicas
        self._rng = rng

    def write(self) -> None:
        """Propose a command with several mutations, so that a partly applied command would be detected."""
        number = len(self.futures)
        value = b"%d" % number
        mutations = [set_of(name, value, [("number", value), ("side", name)]) for name in (b"left", b"right")]
        mutations.append(set_of(b"only:%d" % number, value, [("only", value)]))
        if number and self._rng.random() < 0.5:
            mutations.append(delete_of(b"only:%d" % (number - 1)))
        future = propose(self._replicas, self.group, *mutations, request_id=b"%d" % number)
        self.futures.append(asyncio.ensure_future(future))

    @property
    def acknowledged(self) -> int:
        """The number of commands that were acknowledged."""
        done = [number for number, future in enumerate(self.futures, 1) if future.done() and not future.cancelled()]
        return done[-1] if done else 0


async def crash_and_recover(seed: int) -> None:
    rng = Random(seed)
    engine = MemoryEngine(before_sync=lambda: run_ready_tasks(rng.randint(0, 3)))
    config = GroupsConfig(
        applier=ApplierConfig(reads_max=rng.choice((2, 4, 200)), compact_entries_min=rng.choice((1, 256)))
    )
    async with leading_groups(engine, [1, 2], config) as replicas:
        writers = [Writer(replicas, group, rng) for group in (1, 2)]
        for _ in range(rng.randint(1, 60)):
            rng.choice(writers).write()
            await run_ready_tasks(rng.randint(0, 2))
        acknowledged = [writer.acknowledged for writer in writers]
        engine = engine.crash(rng)
    for _ in range(rng.randint(0, 2)):  # a crash while it recovers
        replicas = open_groups(engine, [1, 2], config)
        running = asyncio.ensure_future(replicas.write_loop.run())
        await run_ready_tasks(rng.randint(0, 6))
        engine = engine.crash(rng)
        running.cancel()
    async with leading_groups(engine, [1, 2], config):
        for writer, count in zip(writers, acknowledged, strict=True):
            survived = check_group(engine, writer.group)
            assert count <= survived <= len(writer.futures)


def test_a_crash_leaves_a_prefix_with_all_acknowledged_commands() -> None:
    """P1, P4: commands survive completely and in order, and the index entries match the rows."""
    for seed in range(60):
        simulate(crash_and_recover(seed))


def check_group(engine: MemoryEngine, group: int) -> int:
    """Check that all commands took effect completely and that the records agree. Returns the number of commands."""
    rows = rows_of(engine, group)
    state = load_state(engine, group)
    assert state.keys == len(rows)
    assert entries_of(engine, group) == {(*entry, key) for key, row in rows.items() for entry in row.indexes}
    assert unapplied_entries(engine, group) == []
    if not rows:
        return 0
    assert rows[b"left"].value == rows[b"right"].value
    last = int(rows[b"left"].value)
    assert max(int(key[5:]) for key in rows if key.startswith(b"only:")) == last
    assert state.dedupe_records == last + 1
    return last + 1
