"""The races of a unique build that random writers meet too rarely. Each one needs a guard of the second pass (P16).

A script holds the passes of single partitions back. All end with the same check by checkers/badge_ledger.py, and say
whether the build must fail.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any

from ringhold import Delete
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import IndexCommand
from ringhold.api.proto.ringhold.v1.indexes_pb2 import INDEX_STATE_FAILED, INDEX_STATE_READY
from ringhold.node.cluster.replication.pending import Applied, keys_locked
from ringhold.node.cluster.replication.proposals import BUILD_ID_PREFIX
from ringhold.node.state.statemachine.catalog import INDEX_COMMAND, parse_index_command
from ringhold.node.state.statemachine.encoding import Verdict, encode_outcome

from ..checkers.badge_ledger import BADGES, BADGES_PER_SHARD
from ..checkers.index_ledger import GROUPS, group_of
from .badge_workload import badge
from .mixed_run import MixedRun
from .swarm import Draw

A, *NEIGHBOURS = BADGES[:BADGES_PER_SHARD]
B = next(key for key in BADGES if group_of(key) != group_of(A))
PASS_S = 1.0
"""The time for a pass that was held back."""


def draw_for_races(seed: int) -> Draw:
    """With these slices, a command pauses after each operation."""
    return Draw.only(seed, "unique_builds", limits=["slices"], faults_s=0)


class Race:
    """The groups in `first_held` and `second_held` do not take that pass. `logged` has the commands for indexes."""

    def __init__(self, run: MixedRun) -> None:
        self.first_held: set[int] = set()
        self.second_held = set(GROUPS)
        self.logged: list[tuple[int, bytes]] = []
        self.nodes = [machine.node for machine in run.simulator.machines]
        self.office, self.write = (
            run.activities["unique_builds"].office,
            run.activities["unique_builds"].writers[0].write,
        )
        self._run = run
        self.wrap(lambda node: node.indexes.builder, "_take_step", self._hold_first)
        self.wrap(lambda node: node.indexes.bulk_claims, "_read_page", self._hold_second)
        self.wrap(lambda node: node.replication.proposals, "propose", self._log)
        self.wrap(lambda node: node.indexes.claim_collector, "wake", lambda _: None)

    @classmethod
    async def begin(cls, run: MixedRun, *holders: bytes) -> "Race":
        """Only the `holders` exist, all with the code x."""
        await run.start()
        race = cls(run)
        await race.write(*(badge(key, "x") if key in holders else Delete(key) for key in BADGES))
        return race

    def wrap(self, part_of: Callable[[Any], Any], name: str, wrapper: Callable[..., Any]) -> None:
        """On all nodes. The wrapper gets the method, and then its arguments."""
        for part in map(part_of, self.nodes):
            setattr(part, name, partial(wrapper, getattr(part, name)))

    async def _hold_first(self, take_step: Callable[[int], Awaitable[bool]], group: int) -> bool:
        if group in self.first_held:
            raise keys_locked()
        return await take_step(group)

    def _hold_second(self, read_page: Callable[[int], Any], group: int) -> Any:
        return None if group in self.second_held else read_page(group)

    def _log(self, propose: Callable[..., Any], group: int, command: bytes, *arguments: Any, **named: Any) -> Any:
        if command.startswith(INDEX_COMMAND):
            self.logged.append((group, command))
        return propose(group, command, *arguments, **named)

    def leader_of(self, key: bytes) -> Any:
        return next(node for node in self.nodes if node.groups.is_leader(group_of(key)))

    async def create(self, **options: Any) -> None:
        await self.office.create(**options)
        await asyncio.sleep(PASS_S)

    async def let_claim(self, key: bytes) -> None:
        self.second_held.remove(group_of(key))
        await asyncio.sleep(PASS_S)

    async def repeat_first(self, key: bytes, kind: str) -> None:
        """The first `IndexCommand` of a kind arrives once more in the partition of a key."""
        assert kind in IndexCommand.DESCRIPTOR.fields_by_name
        group, node = group_of(key), self.leader_of(key)
        command = next(it for where, it in self.logged if where == group and parse_index_command(it).HasField(kind))
        await node.replication.proposals.propose(group, command, node.groups.log_time_ms(group))

    async def end(self, *, fails: bool) -> None:
        self.first_held.clear()
        self.second_held.clear()
        await self.office.wait_for(INDEX_STATE_READY, INDEX_STATE_FAILED)
        index = await self.office.index()
        self.office.require((index.state == INDEX_STATE_FAILED) == fails, f"the build ends with {index}")
        await self._run.wait_until_none_left("prepared_parts")
        await self._run.simulator._wait_until_applied()


def all_with_x(keys: Iterable[bytes]) -> list[Any]:
    return [badge(key, "x") for key in keys]


async def two_records_have_one_code(run: MixedRun) -> None:
    race = await Race.begin(run, A, B)
    await race.create()
    await race.end(fails=True)


async def duplicate_is_written_again_before_its_step(run: MixedRun) -> None:
    """The write keeps the code, so nothing refuses it."""
    race = await Race.begin(run, A, B)

    async def find_and_write(find: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        duplicates = await find(*arguments)
        await race.write(*all_with_x(each.key for each in duplicates))
        return duplicates

    race.wrap(lambda node: node.indexes.bulk_claims, "_find_duplicates", find_and_write)
    await race.create()
    await race.end(fails=True)


async def writer_has_locked_a_free_claim(run: MixedRun) -> None:
    """It has found no claim, and will store its own."""
    race = await Race.begin(run, A)
    await race.create()
    await race.let_claim(B)

    async def decide_late(decide: Callable[..., Awaitable[Any]], plan: Any, *arguments: Any) -> Any:
        if B in plan.keys:
            race.second_held.discard(group_of(A))
            await asyncio.sleep(PASS_S / 2)
        return await decide(plan, *arguments)

    race.wrap(lambda node: node.gateway.coordinator, "_propose_decision", decide_late)
    await race.write(badge(B, "x"))
    await race.end(fails=True)


async def claim_names_a_refused_duplicate(run: MixedRun) -> None:
    """A has the code, but no entry yet. Its neighbour takes the code, and the claim names both."""
    race = await Race.begin(run, A)
    race.first_held.add(group_of(A))
    await race.create()
    await race.write(*all_with_x([NEIGHBOURS[0], A]))
    await race.end(fails=True)


async def many_holders_crowd_a_claim(run: MixedRun) -> None:
    """Batches that write duplicates beside a record that wants their code bring all of them into the claim."""
    rival, *holders = NEIGHBOURS[:8]
    race = await Race.begin(run, *holders)
    await race.create()
    for some in (holders[:3], holders[3:6], holders[6:], holders[:1]):
        await race.write(*all_with_x([*some, rival]))
        await asyncio.sleep(PASS_S / 4)  # the claim is checked once no part is left
    await race.end(fails=True)


async def entries_are_read_in_a_pause(run: MixedRun) -> None:
    """One command deletes A, pauses, and stores it again without a claim."""
    race = await Race.begin(run, A, B)
    await race.create()
    await race.let_claim(B)
    group, leader, pages = group_of(A), race.leader_of(A), []
    bulk_claims = leader.indexes.bulk_claims

    def write_and_read(write: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        written = write(*arguments, **named)
        if not run.ledgers.badges.codes[A] and leader.groups.state_machine(group).state.HasField("unfinished"):
            pages.append(type(bulk_claims)._read_page(bulk_claims, group))
        return written

    def read_early(read_page: Callable[[int], Any], of_group: int) -> Any:
        return pages.pop() if pages and of_group == group else read_page(of_group)

    engine = bulk_claims._context.engine
    engine.write = partial(write_and_read, engine.write)
    await race.write(Delete(A), badge(A, "x"))
    race.office.require(pages, "the command has not paused")
    bulk_claims._read_page = partial(read_early, bulk_claims._read_page)
    await race.end(fails=True)


async def begin_with_a_void_claim(run: MixedRun) -> Race:
    """An earlier index has left a claim that names B, and only A has the code."""
    race = await Race.begin(run, B)
    await race.create()
    await race.end(fails=False)
    await race.office.drop()
    await race.office.wait_for(None)
    await race.write(Delete(B), badge(A, "x"))
    return race


async def void_claim_is_in_the_way(run: MixedRun) -> None:
    race = await begin_with_a_void_claim(run)
    await race.create()
    await race.end(fails=False)


async def transaction_of_the_build_is_rejected(run: MixedRun) -> None:
    """Its home takes it for too old."""
    race, rejected = await begin_with_a_void_claim(run), []

    async def reject_once(propose: Callable[..., Awaitable[Any]], group: int, command: Any, deadline: float) -> Any:
        if rejected or not command.request_id.startswith(BUILD_ID_PREFIX):
            return await propose(group, command, deadline)
        rejected.append(command)
        return Applied(encode_outcome(Verdict.EXPIRED, 1), 1, 1)

    race.wrap(lambda node: node.gateway.router, "propose", reject_once)
    await race.create()
    await race.end(fails=False)


async def first_step_arrives_again_in_the_second_pass(run: MixedRun) -> None:
    """Without a prefix, both passes begin at the empty position."""
    race = await Race.begin(run, A, B)
    await race.create(prefix=b"")
    await race.repeat_first(A, "step")
    await race.end(fails=True)


async def step_of_a_failed_build_arrives_in_the_next_one(run: MixedRun) -> None:
    """It was made before A had a neighbour with the same code."""
    twin = B[:-1] + b"9"
    race = await Race.begin(run, A)
    await race.write(badge(B, "y"), badge(twin, "y"))
    await race.create()
    await race.end(fails=True)
    await race.write(Delete(twin), badge(NEIGHBOURS[0], "x"))
    race.second_held.update(GROUPS)
    await race.create()
    await race.repeat_first(A, "claim_step")
    await race.end(fails=True)
