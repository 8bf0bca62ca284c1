"""Scripts in which other transactions run between the steps of one that queries across shards (P16)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from ringhold import Touch
from ringhold.core.wire.read_tokens import decode_read_token
from ringhold.node.requests.transactions import observers

from ..checkers.index_ledger import group_of
from ..world import seams
from ..world.patches import patched
from .squad_workload import SHARDS, Club, Clubs, Coach, Secretary
from .transaction_scenario import MUST_SUCCEED
from .transaction_scripts import MOMENT_S, StoppedCluster, apart
from .transaction_workload import request_of


@asynccontextmanager
async def club_in(cluster: StoppedCluster) -> AsyncIterator[tuple[Coach, Club]]:
    """Its history is checked after the block."""
    coach, secretary = Coach("coach", cluster.simulator, clubs := Clubs()), Secretary("secretary", cluster.simulator)
    coach._settings = secretary._settings = MUST_SUCCEED
    coach._core = cluster.lister._core
    await secretary.declare()
    while True:
        read = await coach.ask(clubs.current(), "red")
        if decode_read_token(read.comparison.read_token).index:
            break
        await asyncio.sleep(MOMENT_S)
    yield coach, clubs.current()
    await cluster.wait_until_none_left("prepared_parts")
    coach.require(await coach.audit(clubs[0]), "an audit fails although nothing changes")
    for violation in clubs.violations():
        cluster.ledger.report(violation)


async def audit_elusive_member(cluster: StoppedCluster, coach: Coach, club: Club) -> None:
    """The squad always has one member, who moves to another node just before a node reads."""
    machines = cluster.simulator.machines
    by_leader = {it.name: key for key in club.keys for it in machines if it.node.groups.is_leader(group_of(key))}
    one, other, *_ = by_leader.values()
    reading = asyncio.Lock()

    def after_a_move(original: Any) -> Any:
        async def query(queries: Any, groups: Any, *arguments: Any) -> Any:
            async with reading:
                here, there = (one, other) if group_of(one) in groups else (other, one)
                await coach.commit(club, [], {here: None, there: "red"})
                return await original(queries, groups, *arguments)

        return query

    with patched(seams.LOCAL_QUERIES_QUERY, after_a_move):
        await coach.audit(club, "red")


async def member_moves_away_and_back(cluster: StoppedCluster) -> None:
    async with club_in(cluster) as (coach, club):
        await audit_elusive_member(cluster, coach, club)


async def member_moves_while_observers_are_lost(cluster: StoppedCluster) -> None:
    async with club_in(cluster) as (coach, club):
        with patched(seams.constant(observers, "OBSERVERS_BYTES_MAX"), lambda _: 0):
            await audit_elusive_member(cluster, coach, club)


async def squad_is_queried_before_the_finish(cluster: StoppedCluster) -> None:
    """The member has left one partition, and has not arrived in the other. The other squad is not affected."""
    async with club_in(cluster) as (coach, club):
        one, other = apart(club.keys)
        await coach.commit(club, [], {one: "red"})
        async with cluster.stopped(coach.commit(club, [], {one: None, other: "red"}), "finish", "inquire"):
            await coach.audit(club, "red")
            coach.require(await coach.audit(club, "blue"), "a query conflicts with a write outside its ranges")


async def squad_is_queried_before_a_touch_finishes(cluster: StoppedCluster) -> None:
    async with club_in(cluster) as (coach, club):
        keys = apart(club.keys)
        await coach.commit(club, [], dict.fromkeys(keys, "red"))
        renewal = coach._transact(request_of([Touch(key, 3600) for key in keys]))
        async with cluster.stopped(renewal, "finish", "inquire"):
            coach.require(await coach.audit(club, "red"), "a query conflicts with a prepared touch")
        await coach.commit(club, [], dict.fromkeys(keys))  # no TTL may outlast the run


async def two_join_an_empty_squad(cluster: StoppedCluster, step: str, shard: bytes = b"") -> None:
    """The second one queries a `shard`, if any, and commits just before a `step` of the first."""
    async with club_in(cluster) as (coach, club):
        one, other, *_ = [key for key in club.keys if key.startswith(club.prefix + shard)]
        async with cluster.stopped(coach.commit(club, [await coach.ask(club, "red")], {one: "red"}), step, times=1):
            await coach.commit(club, [await coach.ask(club, "red", shard)], {other: "red"})


async def rival_joins_before_the_prepare(cluster: StoppedCluster) -> None:
    await two_join_an_empty_squad(cluster, "prepare")


async def rival_joins_before_the_decision(cluster: StoppedCluster) -> None:
    await two_join_an_empty_squad(cluster, "decide")


async def rival_in_the_home_shard_joins_before_the_decision(cluster: StoppedCluster) -> None:
    await two_join_an_empty_squad(cluster, "decide", SHARDS[0])
