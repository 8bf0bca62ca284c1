"""Draws the steps of a seed, runs them on a cluster, and shortens a sequence that fails."""

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, NamedTuple, TypeAlias

from simulation.world.loop import simulate

from ringhold import RingholdError

from .aggregate_calls import Aggregate, draw_by_the_clock
from .backup_calls import ChangeMode, Purge, TakePoint
from .borrowing_calls import draw_borrowing
from .calls import CANCELLED, Call, Failure, Session, plain
from .checker import Checker, Observed
from .cluster import ModelCluster
from .guarded_calls import Tally
from .patch_calls import DeleteQuery, PatchFirst, PatchMatches
from .planned_calls import PLANNED_CALLS, draw_searches, draw_with_rivals
from .query_calls import QUERY_CALLS, CreateIndex, ReadWatches, Watch
from .record_calls import MUTATIONS, RECORD_CALLS, Batch, GetMany, PatchInFunction, SetMany, Transact, bound
from .reference import EXPIRY_LATE_S, Within
from .worlds import KEYS, SHORT_TTLS_S, Dice, Palette, World, draw_world

STEPS = 50
FOLLOWED_CHANCE = 0.35
TALLIED_CHANCE = 0.3
BORROWING_CHANCE = 0.3
TIMED_CHANCE = 0.3
PURGED_SEEDS = 14
"""One in this many seeds ends with a purge, which waits minutes for outcomes."""
SLOW_DISKS_FACTOR = 10
"""Calls take so much longer on slow disks."""

CANCELLED_ENDS_S = 0.2
"""After this time, a cancelled call has taken effect or never will."""

CANCELLED_OPERATIONS_MAX = 3
"""Longer batches are not cancelled: any subset of their operations may take effect, and the checker tries them all."""

EXPIRIES_END_S = max(SHORT_TTLS_S) + 2 * EXPIRY_LATE_S
SHRINKING_RUNS_MAX = 300


@dataclass(frozen=True, repr=False)
class ReadAll(GetMany):
    """No write runs beside it, so the checker need not try its reads in all orders."""

    parts = Call.parts


class Start(NamedTuple):
    """A call, which begins after `delay_s`, and which its caller may cancel."""

    call: Call
    delay_s: float = 0.0
    cancelled_after_s: float | None = None


Step: TypeAlias = tuple[Start, ...]
"""Calls that overlap. All records are read after each step."""


def draw_steps(world: World) -> list[Step]:
    dice = Dice(f"steps {world.seed}")
    palette = replace(Palette.draw(dice), has_any_edits=not world.has_small_patch_budget)
    query_chance, overlap_chance = dice.choice((0.05, 0.2, 0.5)), dice.choice((0, 0.2, 0.7))
    cancel_chance = dice.choice((0, 0.05, 0.3))
    call_s = (0.006 if world.nodes == 1 else 0.03) * (SLOW_DISKS_FACTOR if world.has_slow_disks else 1)

    def draw_start(delay_s: float) -> Start:
        cancelled_after_s = round(dice.uniform(0, 1.5 * call_s), 4) if dice.chance(cancel_chance) else None
        call = palette.one_of(RECORD_CALLS)
        if isinstance(call, Batch) and len(call.operations) > CANCELLED_OPERATIONS_MAX:
            cancelled_after_s = None
        return Start(call, round(delay_s, 4), cancelled_after_s)

    steps: list[Step] = [(Start(kind.draw(palette)),) for kind in (CreateIndex, CreateIndex, Watch) if dice.chance(0.6)]
    while len(steps) < STEPS:
        if dice.chance(query_chance):
            steps.append((Start(palette.one_of((*QUERY_CALLS, *PLANNED_CALLS, Aggregate, PatchMatches, DeleteQuery))),))
        else:
            others = dice.randint(1, 3) if dice.chance(overlap_chance) else 0
            steps.append((draw_start(0), *(draw_start(dice.uniform(0, call_s)) for _ in range(others))))
    if "NODE_LIMITS" in world.constants:  # several calls between the chunks of a batch have too many orders to try
        steps = [step[:2] if any(isinstance(start.call, Batch) for start in step) else step for step in steps]
    if (shard_dice := Dice(f"rooms {world.seed}")).chance(TALLIED_CHANCE):
        steps = list(with_tallies(steps, replace(palette, dice=shard_dice), call_s))
    first_dice = Dice(f"first patches {world.seed}")
    for _ in range(first_dice.choice((0, 0, 3))):
        steps.insert(first_dice.randint(3, len(steps)), (Start(PatchFirst.draw(replace(palette, dice=first_dice))),))
    # They have dice of their own, so that the other seeds keep their runs. No point fits into an attempt on slow disks.
    own_dice = Dice(f"freezes {world.seed}")
    if own_dice.chance(FOLLOWED_CHANCE) and not world.has_slow_disks:
        steps = list(with_points_and_freezes(steps, replace(palette, dice=own_dice), call_s))
    insert_with_rivals(steps, SetMany, replace(palette, dice=Dice(f"set_many {world.seed}")), call_s)
    insert_with_rivals(steps, PatchInFunction, replace(palette, dice=Dice(f"txn.patch {world.seed}")), call_s)
    steps += [(Start(call),) for call in last_calls(world, palette)]
    purges = [(Start(Purge()),)] if world.seed % PURGED_SEEDS == PURGED_SEEDS - 1 else []
    return [*steps, (Start(ReadWatches()),), *purges]


def last_calls(world: World, palette: Palette) -> Iterator[Call]:
    """Sequences that random calls seldom bring together."""
    yield from draw_with_rivals(world)
    for name, chance, draw in ("clocks", TIMED_CHANCE, draw_by_the_clock), ("lent", BORROWING_CHANCE, draw_borrowing):
        if (dice := Dice(f"{name} {world.seed}")).chance(chance):
            yield from draw(replace(palette, dice=dice))
    yield from draw_searches(replace(palette, dice=Dice(f"words {world.seed}")))


def insert_with_rivals(steps: list[Step], kind: type[Call], palette: Palette, call_s: float) -> None:
    """Adds a few calls of one kind. Half of them overlap with another write."""
    dice = palette.dice
    for _ in range(dice.choice((0, 2, 4))):
        rival = Start(palette.one_of(MUTATIONS), round(dice.uniform(0, call_s), 4))
        steps.insert(dice.randint(3, len(steps)), (Start(kind.draw(palette)), rival)[: dice.randint(1, 2)])


def with_tallies(steps: Sequence[Step], palette: Palette, call_s: float) -> Iterator[Step]:
    """Adds transactions with a query to some of the steps that write, unless the checker has many orders to try."""
    dice = palette.dice
    for step in steps:
        may_overlap = len(step) <= 2 and all(isinstance(start.call, RECORD_CALLS) for start in step)
        if may_overlap and not any(isinstance(start.call, Batch) for start in step) and dice.chance(0.3):
            yield *step, *(Start(Tally.draw(palette), round(dice.uniform(0, call_s), 4)) for _ in range(3 - len(step)))
        else:
            yield step


def with_points_and_freezes(steps: Sequence[Step], palette: Palette, call_s: float) -> Iterator[Step]:
    dice = palette.dice
    is_frozen = False
    for step in steps:
        if dice.chance(0.5 if is_frozen else 0.12):
            change = ChangeMode.draw(palette)
            is_frozen = change.freezes
            yield (Start(change),)
        # Beside a batch and further calls, the checker would have to try too many orders.
        is_crowded = len(step) > 1 and any(isinstance(start.call, Batch) for start in step)
        may_overlap = isinstance(step[0].call, RECORD_CALLS) and not is_crowded
        if may_overlap and dice.chance(0.2):
            yield *step, Start(TakePoint.draw(palette), round(dice.uniform(0, call_s), 4))
        else:
            yield step
    yield (Start(TakePoint()),)


@dataclass
class Run:
    """`problem` is empty if the product and the model agree."""

    world: World
    steps: Sequence[Step]
    observed: list[list[Observed]]
    served: Counter[str]
    problem: str = ""

    def describe(self) -> str:
        lines = [f"seed {self.world.seed}: {self.problem}", str(self.world)]
        for number, (step, (*calls, records)) in enumerate(zip(self.steps, self.observed, strict=False)):
            lines.append(f"step {number}")
            for start, (call, time, result) in zip(step, calls, strict=True):
                cancelled = "" if start.cancelled_after_s is None else f", cancelled after {start.cancelled_after_s} s"
                lines += [f"  {time.low:.4f} to {time.high:.4f} s{cancelled}: {call}", f"    -> {result}"]
            if number == len(self.observed) - 1:
                lines.append(f"  records: {dict(zip(KEYS, records.result, strict=False))}")
        lines.append(f"repeat it from tests/ with: python -m model --first {self.world.seed} --seeds 1")
        return "\n".join(lines)


class Driver:
    """Makes the calls of a run, and notes their results. It knows nothing of the model."""

    def __init__(self, world: World, cluster: ModelCluster) -> None:
        self._world = world
        self._cluster = cluster
        self._session = Session(cluster.client())
        self._now = asyncio.get_running_loop().time
        self._slowness = SLOW_DISKS_FACTOR if world.has_slow_disks else 1
        self._expiries_end_at = 0.0

    async def run(self, steps: Sequence[Step]) -> Run:
        run, client = Run(self._world, steps, [], self._cluster.served), self._session.client
        async with client:
            await client.get_many(KEYS)  # all partitions have leaders
            partitions = (await client.admin.topology()).partitions
            for key in KEYS:
                self._session.anchors[key] = partitions[(await client.admin.explain(key)).partition].log_time_ms
            for number, step in enumerate(steps):
                run.observed.append(await self._take(step))
                if problem := self._problem(run.observed[-1]):
                    run.problem = f"in step {number}, {problem}"
                    break
        return run

    async def _take(self, step: Step) -> list[Observed]:
        if any(start.call.waits_for_expiries for start in step):
            await asyncio.sleep(self._expiries_end_at - self._now())
        observed = await asyncio.gather(*map(self._observe, step))
        if any(each.result == CANCELLED for each in observed):
            await asyncio.sleep(CANCELLED_ENDS_S * self._slowness)
        if any(f"{ttl}" in repr(start.call) for start in step for ttl in SHORT_TTLS_S):
            self._expiries_end_at = self._now() + EXPIRIES_END_S
        for position, each in enumerate(observed):
            if each.result == CANCELLED:
                observed[position] = each._replace(time=Within(each.time.low, self._now()))
        records = await self._observe(Start(ReadAll(KEYS), delay_s=0.0001))
        for key, record in zip(KEYS, () if isinstance(records.result, Failure) else records.result, strict=False):
            if record and record[1] not in (versions := self._session.versions.setdefault(key, [])):
                versions.append(record[1])
        return [*observed, records]

    async def _observe(self, start: Start) -> Observed:
        call = bound(start.call, self._session)
        await asyncio.sleep(start.delay_s)
        began_at = self._now()
        try:
            async with asyncio.timeout(start.cancelled_after_s):
                result = plain(await call.send(self._session))
        except RingholdError as error:
            result = plain(error)
        except TimeoutError:
            result = CANCELLED
        return Observed(call, Within(began_at, self._now()), result)

    def _problem(self, step: list[Observed]) -> str:
        if self._cluster.failures:
            return f"a node has failed: {self._cluster.failures[0]}"
        for call, time, result in step:
            if result != CANCELLED and time.high - time.low > call.seconds_max * self._slowness:
                return f"{call} took {time.high - time.low:.2f} s"
        return ""


def run_steps(world: World, steps: Sequence[Step]) -> Run:
    async def live() -> Run:
        cluster = ModelCluster(world)
        with cluster.installed():
            await cluster.start()
            return await Driver(world, cluster).run(steps)

    run = simulate(live())
    if not run.problem and (found := Checker(world, run.observed).disagreement()):
        run.problem = f"in step {found.step}, {found.call}\n  has {found.result}\n  and the model {found.expected!r}"
        del run.observed[found.step + 1 :]
    return run


def run_seed(seed: int) -> Run:
    world = draw_world(seed)
    return run_steps(world, draw_steps(world))


def shrunk(run: Run) -> Run:
    """A shorter run that fails too. It leaves out steps, and then calls and their operations."""
    runs_left = SHRINKING_RUNS_MAX

    def still_fails(steps: list[Step]) -> bool:
        nonlocal run, runs_left
        runs_left -= 1
        if runs_left >= 0 and (shorter := run_steps(run.world, steps)).problem:
            run = shorter
            return True
        return False

    def taken() -> list[Step]:
        return list(run.steps[: len(run.observed)])

    for size in (16, 8, 4, 2, 1):
        for end in range(len(taken()) - 1, 0, -size):
            still_fails(taken()[: max(0, end - size)] + taken()[end:])
    for number in reversed(range(len(taken()))):
        while number < len(steps := taken()) and any(
            still_fails([*steps[:number], step, *steps[number + 1 :]]) for step in smaller_steps(steps[number])
        ):
            pass
    return run


def smaller_steps(step: Step) -> Iterator[Step]:
    if len(step) > 1:
        yield from without_one(step)
    for position, start in enumerate(step):
        for part in fields(start.call) if isinstance(start.call, Batch | Transact) else ():
            for rest in without_one(getattr(start.call, part.name)):
                call = replace(start.call, **{part.name: rest})
                if any(getattr(call, each.name) for each in fields(call)):
                    yield *step[:position], start._replace(call=call), *step[position + 1 :]


def without_one(items: tuple[Any, ...]) -> Iterator[tuple[Any, ...]]:
    return (items[:position] + items[position + 1 :] for position in range(len(items)))
