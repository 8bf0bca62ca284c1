"""Scripts that stop a transaction between two of its steps, and let something else happen there (P16)."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import count
from math import inf
from typing import Any, TypeAlias

from ringhold import Increment, Patch, Set
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.errors import DuplicateValue, Reason
from ringhold.core.wire.claims import key_of_claim
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ringhold.node.state.statemachine.operations import Command
from ringhold.node.state.storage.keyspace import escape

from ..checkers.index_ledger import group_of
from ..checkers.transaction_ledger import USERS, TransactionLedger
from ..world import seams
from ..world.loop import wait_until
from ..world.patches import patched
from ..world.simulator import RunResult, Simulator
from .sign_ups import ADDRESSES
from .transaction_scenario import TransactionCluster, before_steps, run_with_ledger
from .transaction_workload import ACCOUNTS, LIST_PREFIX, request_of

PATIENT = ClientConfig(attempt_timeout_s=9.0)
"""A client that gave up an attempt would cancel the work of its gateway."""

MOMENT_S = 0.4
"""Enough for any request that nothing keeps waiting, and too short for the resolvers."""


def lists_in(group: int, number: int) -> list[bytes]:
    keys = (b"%b%d" % (LIST_PREFIX, each) for each in count(1000))
    in_group = (key for key in keys if group_of(key) == group)
    return [next(in_group) for _ in range(number)]


def apart(keys: Sequence[bytes]) -> tuple[bytes, bytes]:
    """Two of the keys, in different partitions."""
    return keys[0], next(key for key in keys if group_of(key) != group_of(keys[0]))


def sharing_batch(claim_group: int) -> dict[bytes, str]:
    """Addresses for users of four partitions. Their claims are in one, so their commands share an attempt."""
    users = [*{group_of(key): key for key in reversed(USERS)}.values()][-4:]
    entries = ((each, escape(b"email") + escape(each.encode())) for each in map(str, count()))
    addresses = (each for each, entry in entries if group_of(key_of_claim(entry)) == claim_group)
    return dict(zip(users, addresses, strict=False))


HOME, SECOND_HOME = lists_in(1, 2)
OTHER, SECOND_OTHER = lists_in(2, 2)


@dataclass
class Stop:
    """Keeps back the next `times` messages with steps of these kinds, from any node."""

    kinds: Sequence[str]
    times: float
    ended: asyncio.Event
    reached: int = 0


class StoppedCluster(TransactionCluster):
    """`sent` has all steps so far, with their groups."""

    def __init__(self, simulator: Simulator, ledger: TransactionLedger) -> None:
        super().__init__(simulator, ledger)
        self.sent: list[tuple[int, Command]] = []
        self._stop = Stop((), 0, asyncio.Event())
        for client in (self.lister, self.banker, self.registrar):
            client._core = client.new_core(PATIENT)

    async def wait_if_stopped(self, steps: Sequence[tuple[int, Command]]) -> None:
        self.sent += steps
        stop = self._stop
        if steps[0][1].step.WhichOneof("kind") in stop.kinds and stop.reached < stop.times:
            stop.reached += 1
            await stop.ended.wait()

    @asynccontextmanager
    async def stopped(self, work: Awaitable[Any], *kinds: str, times: float = inf) -> AsyncIterator[Callable[..., Any]]:
        """Start `work`, and run the block when it is about to send one of these steps. Then let all run to their end.

        The block gets a function that starts further work, and returns after a moment.
        """
        self._stop = stop = Stop(kinds, times, asyncio.Event())
        tasks = [asyncio.ensure_future(work)]

        async def meanwhile(further: Awaitable[Any]) -> None:
            tasks.append(asyncio.ensure_future(further))
            await asyncio.sleep(MOMENT_S)

        await wait_until(lambda: stop.reached)
        yield meanwhile
        stop.ended.set()
        await asyncio.gather(*tasks, return_exceptions=True)  # the clients have reported their errors

    async def get_both(self) -> None:
        await self.lister.get(HOME)
        await self.lister.get(OTHER)


TransactionScript: TypeAlias = Callable[[StoppedCluster], Awaitable[None]]


async def gateway_stops_before_the_finish(cluster: StoppedCluster) -> None:
    """It decides another transaction in that home. A read waits until the part has been asked about."""
    await cluster.lister.append([SECOND_HOME, SECOND_OTHER])  # from now on the client chooses the same gateway
    async with cluster.stopped(cluster.lister.append([HOME, OTHER]), "finish", times=1):
        await cluster.lister.append([SECOND_HOME, SECOND_OTHER])
        await cluster.get_both()
        await cluster.lister.read([HOME, OTHER])


async def gateway_stops_before_the_decision(cluster: StoppedCluster) -> None:
    """It goes on when its part has been aborted."""
    async with cluster.stopped(cluster.lister.append([HOME, OTHER]), "decide", times=1):
        await cluster.get_both()


async def write_meets_a_lock(cluster: StoppedCluster) -> None:
    """The transaction has compared the record, and replaces it."""
    lister = cluster.lister
    async with cluster.stopped(lister.append_if_unchanged({OTHER: None}, [HOME, OTHER]), "decide") as meanwhile:
        await meanwhile(lister.append_alone(OTHER))


async def each_writes_what_the_other_has_read(cluster: StoppedCluster) -> None:
    """Write skew."""
    lister = cluster.lister
    async with cluster.stopped(lister.append_if_unchanged({OTHER: None}, [HOME]), "decide", times=1) as meanwhile:
        await meanwhile(lister.append_if_unchanged({HOME: None}, [OTHER]))


async def all_nodes_restart_with_a_lock(cluster: StoppedCluster) -> None:
    """The transaction is committed, and its part is not finished."""
    async with cluster.stopped(cluster.lister.append([HOME, OTHER]), "finish", "inquire") as meanwhile:
        for machine in cluster.simulator.machines:
            machine.crash(0.0, silently=False)
            machine.boot()
        await cluster.simulator.wait_until_healthy()
        await meanwhile(cluster.get_both())


async def leader_is_rebuilt_with_a_lock(cluster: StoppedCluster) -> None:
    """It gets the part from a snapshot, and leads again."""
    group, simulator = group_of(OTHER), cluster.simulator
    async with cluster.stopped(cluster.lister.append([HOME, OTHER]), "finish", "inquire") as meanwhile:
        leader = next(machine for machine in simulator.machines if machine.node.groups.is_leader(group))
        leader.process.run(leader.node.replication.replica_set.rebuild_from_peers, group, "the script says so")
        await simulator.wait_until_healthy()
        await meanwhile(cluster.get_both())


async def prepare_arrives_again_after_the_finish(cluster: StoppedCluster) -> None:
    """The home still has the decision."""
    await cluster.banker.transfer(*apart(ACCOUNTS), 1)
    machine = cluster.simulator.machines[0]
    last = cluster.sent[-1][1].step.attempt
    prepares = [each for each in cluster.sent if each[1].step.attempt == last and each[1].step.HasField("prepare")]
    again = machine.node.gateway.router.propose_many(prepares, machine.clock.now() + 1)
    await machine.process.run(asyncio.ensure_future, again)


async def query_follows_a_slow_finish(cluster: StoppedCluster) -> None:
    """The client looks for its receipts as soon as it has the answer."""
    async with cluster.stopped(cluster.banker.transfer(*apart(ACCOUNTS), 1), "finish"):
        await asyncio.sleep(MOMENT_S)


async def lease_ends_under_a_lock(cluster: StoppedCluster) -> None:
    """Its TTL passes between the prepare and the decision."""
    async with cluster.stopped(cluster.banker.use_lease(MOMENT_S / 2), "decide"):
        await asyncio.sleep(MOMENT_S)


async def backup_begins_before_the_finish(cluster: StoppedCluster) -> None:
    """Only the home has its share of the transfer."""
    async with cluster.stopped(cluster.banker.transfer(*apart(ACCOUNTS), 1), "finish", "inquire"):
        await cluster.auditor.step()


async def two_users_want_one_address(cluster: StoppedCluster) -> None:
    """The second arrives while the first holds the claim."""

    async def sign_up(key: bytes) -> None:
        with suppress(DuplicateValue):
            await cluster.registrar.sign_up(key, ADDRESSES[0])

    first, second = apart(USERS)
    async with cluster.stopped(sign_up(first), "decide") as meanwhile:
        await meanwhile(sign_up(second))


async def rival_overtakes_a_batch(cluster: StoppedCluster, is_late: Callable[[Command, bytes], bool]) -> None:
    """It wants the address of a key, whose late step goes on only when the rival has its answer."""
    registrar, batch = cluster.registrar, sharing_batch(1)
    key, address = next(iter(batch.items()))
    rival = next(each for each in USERS if each not in batch and group_of(each) != group_of(key))
    is_stopped, is_overtaken = asyncio.Event(), asyncio.Event()

    async def stop(steps: Sequence[tuple[int, Command]]) -> None:
        if is_late(steps[0][1], key):
            is_stopped.set()
            await is_overtaken.wait()

    async def overtake() -> None:
        await is_stopped.wait()
        await asyncio.sleep(MOMENT_S)
        await registrar.sign_up(rival, address)
        is_overtaken.set()

    with before_steps(stop):
        await asyncio.gather(registrar.sign_up_together(batch), overtake())


async def batch_is_slow_to_lock(cluster: StoppedCluster) -> None:
    """Its claims are prepared, and one of its records is not locked."""
    await rival_overtakes_a_batch(cluster, lambda command, key: key in command.step.prepare.written_keys)


async def batch_stops_after_its_claims(cluster: StoppedCluster) -> None:
    """They are committed, and one command decides when it has lost its locks."""
    await rival_overtakes_a_batch(cluster, lambda command, key: key in command.operations)


async def address_moves_during_a_lookup(cluster: StoppedCluster) -> None:
    """A transaction hands it over after the claim was read. Its partition has a holder at every moment (P19)."""
    registrar = cluster.registrar
    first, second = [key for key in USERS if group_of(key) == group_of(USERS[0])][:2]
    is_read, is_moved = asyncio.Event(), asyncio.Event()

    def read_later(original: Any) -> Any:
        async def read_records(*arguments: Any) -> Any:
            is_read.set()
            await is_moved.wait()
            return await original(*arguments)

        return read_records

    async def hand_over() -> None:
        await is_read.wait()
        await registrar._transact(request_of([Set(first, "{}"), Set(second, json.dumps({"email": ADDRESSES[0]}))]))
        is_moved.set()

    await registrar.sign_up(first, ADDRESSES[0])
    await cluster.wait_until_none_left("prepared_parts")
    for _ in range(2):  # the client learns the route, and that gateway that the index is complete
        await registrar.look_up(ADDRESSES[0], first)
    with patched(seams.LOCAL_CLAIMS_READ_RECORDS, read_later):
        await asyncio.gather(registrar.look_up(ADDRESSES[0], second), hand_over())


async def lookup_comes_before_the_finish(cluster: StoppedCluster) -> None:
    """The record has its address, and the claim in another partition does not name it yet (P19)."""
    entry = escape(b"email") + escape(ADDRESSES[0].encode())
    user = next(key for key in USERS if group_of(key) != group_of(key_of_claim(entry)))
    async with cluster.stopped(cluster.registrar.sign_up(user, ADDRESSES[0]), "finish") as meanwhile:
        await meanwhile(cluster.registrar.look_up(ADDRESSES[0], user))


async def index_is_created_before_the_finish(cluster: StoppedCluster) -> None:
    """The part writes a record whose entries were derived without that index."""
    user = next(key for key in USERS if group_of(key) != group_of(b"counter"))
    cluster.simulator.history.other_keys.add(b"counter")
    request = request_of([Increment(b"counter"), Set(user, json.dumps({"email": ADDRESSES[0], "phone": "1"}))])
    async with cluster.stopped(cluster.registrar._transact(request), "finish", "inquire"):
        await cluster.keeper.create("phone")
        await asyncio.sleep(MOMENT_S)
    await cluster.wait_for_index("phone")


async def home_changes_its_mind(cluster: StoppedCluster) -> None:
    """It refuses a branch when it is prepared, and another write then makes the branch's condition hold."""
    registrar = cluster.registrar
    holder, user = apart(USERS)
    key, other = lists_in(group_of(holder), 2)
    cluster.simulator.history.other_keys.update((key, other))
    await registrar.sign_up(holder, ADDRESSES[0])
    revision = (await registrar._transact(request_of([Set(other, "{}")]))).results[0]
    then = [Set(key, "{}"), Set(key, "{}", if_version=revision + 2), Set(user, json.dumps({"email": ADDRESSES[0]}))]
    async with cluster.stopped(registrar._transact(request_of(then), Reason.CONDITION_NOT_MET), "decide", times=1):
        await registrar._mutate_key(Set(other, "{}"))


async def batch_waits_for_a_lock(cluster: StoppedCluster) -> None:
    """Its first command is still waiting when the client's attempt ends, and its second has the same key."""
    client = cluster.registrar
    home, locked, key = lists_in(1, 3)[-1], *lists_in(2, 4)[-2:]
    cluster.simulator.history.other_keys.update((home, locked, key))
    config = ClientConfig(bulk_attempt_timeout_s=1.0)
    client._core = client.new_core(config)

    async def write() -> None:
        first = [Set(locked, "{}"), *[Set(key, "first")] * (MUTATIONS_PER_COMMAND_MAX - 1)]
        (call,) = client._core.batch([*first, Set(key, "second")], None, 10.0).calls
        versions = await client._call(call)
        client.require(versions == sorted(versions), f"a batch has the versions {versions[-2:]} for one key")

    locking = cluster.banker._transact(request_of([Set(home, "{}"), Set(locked, "{}")]))
    with patched(seams.RETRY_POLICY_PAUSE, giving_up_early):
        async with cluster.stopped(locking, "decide", "inquire") as meanwhile:
            await meanwhile(write())
            await asyncio.sleep(config.bulk_attempt_timeout_s)


def giving_up_early(pause: Any) -> Any:
    """A gateway gives up if its random pause would pass the deadline. Here it always has a moment left then."""
    return lambda policy, failures, deadline: pause(policy, failures, deadline - MOMENT_S)


async def patch_follows_a_duplicate(cluster: StoppedCluster) -> None:
    """Both are in one batch, and only the duplicate fails."""
    registrar = cluster.registrar
    holder, user = apart(USERS)
    await registrar.sign_up(holder, ADDRESSES[0])
    await registrar.sign_up(user, ADDRESSES[1])
    (call,) = registrar._core.batch(
        [Patch(user, {"email": ADDRESSES[0]}), Patch(user, {"city": "Oslo"})], None, 2
    ).calls
    duplicate, version = await registrar._call(call)
    is_right = isinstance(duplicate, DuplicateValue) and isinstance(version, int)
    registrar.require(is_right, f"a batch with a duplicate ends with {duplicate!r} and {version!r}")


async def reader_goes_before_the_decision(cluster: StoppedCluster) -> None:
    """Its part is prepared, and must end long before it is overdue."""
    reading = asyncio.ensure_future(cluster.lister.read([HOME, OTHER]))
    async with cluster.stopped(reading, "decide"):
        reading.cancel()
        await asyncio.sleep(MOMENT_S)
        cluster.lister.require(not cluster.ledger.prepared_at[group_of(OTHER)], "a cancelled read keeps its locks")


def run_transaction_script(script: TransactionScript, seed: int = 0) -> RunResult:
    """Run a script on a healthy cluster, and check the run. It ends at the first violation."""

    async def scenario(simulator: Simulator, ledger: TransactionLedger) -> None:
        cluster = StoppedCluster(simulator, ledger)
        await cluster.start()
        with before_steps(cluster.wait_if_stopped):
            await script(cluster)
        await cluster.check_results()

    return run_with_ledger(scenario, seed, stops_at_violation=True)
