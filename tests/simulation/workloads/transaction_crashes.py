"""Crashes one party of a transaction at one of its steps: each party, at every step (P16).

A run without a crash records the steps. Every other run has the same steps in the same order, up to its crash.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count, islice
from typing import Any, NamedTuple

from ringhold import Compare, Delete, RingholdError, Set
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.api.proto.ringhold.v1.kv_pb2 import SetRequest, TransactRequest
from ringhold.core.wire.transactions import TRANSACTION_READS_MAX, TRANSACTION_WRITES_MAX
from ringhold.node.requests.transactions.claims import group_of_claim
from ringhold.node.state.statemachine.operations import parse_command
from ringhold.node.state.storage.keyspace import escape
from ringhold.ring.topology import SYSTEM_GROUP

from ..checkers.index_ledger import GROUPS, group_of
from ..checkers.transaction_ledger import USERS, TransactionLedger
from ..world import seams
from ..world.loop import wait_until
from ..world.machines import PARTITIONS, Machine
from ..world.patches import patched
from ..world.rpc import ClientNetwork
from ..world.simulator import RunResult, Simulator
from .transaction_scenario import TransactionCluster, run_with_ledger
from .transaction_scripts import lists_in, sharing_batch
from .transaction_workload import request_of

SEED = 7
LOCKED_S_MAX = 3.0
"""The other two nodes have a quorum of each partition, and the crashed one stays away until all keys are free."""

EVENTS = ("proposed", "replicated", "applied", "answered")
STEPS = {f"{kind} {event}" for kind in ("prepare", "decide", "finish") for event in EVENTS}

CLIENT = "client"
SHAPES = ("through the home", "through the participant", "through a third node", "sign-up", "batch", "largest")
"""The first three append to a list in each of two partitions. A sign-up takes a claim that names another record, and
the commands of the batch share their claims. The largest has all the reads and writes that a transaction may have."""


class Crash(NamedTuple):
    """`party` crashes right after step `at`. With `loses_power` it loses its unsynced writes, and closes nothing."""

    shape: str
    at: int
    party: str
    loses_power: bool = False


class CrashResult(NamedTuple):
    run: RunResult
    steps: Sequence[str]
    parties: Sequence[str]
    longest_lock_s: float


class FirstThrough(ClientNetwork):
    """Sends the first mutation to one node. Retries go where the client's core wants."""

    def __init__(self, machine: Machine) -> None:
        super().__init__(machine.environment.client_network)
        self._addresses = [machine.grpc_address]

    async def call(self, address: str, request: Any, timeout_s: float) -> Any:
        is_first = self._addresses and isinstance(request, TransactRequest | SetRequest)
        return await super().call(self._addresses.pop() if is_first else address, request, timeout_s)


@dataclass
class CrashRun:
    """Records the steps of one request. `parties` are the machines by their roles."""

    shape: str
    crash: Crash | None
    steps: list[str] = field(default_factory=list)
    parties: dict[str, Machine] = field(default_factory=dict)
    longest_lock_s: float = 0.0
    _request: "asyncio.Future[Any] | None" = None
    _attempt: bytes = b""
    _seen: set[tuple[str, bytes, str]] = field(default_factory=set)

    async def run(self, simulator: Simulator, ledger: TransactionLedger) -> None:
        cluster = TransactionCluster(simulator, ledger)
        await cluster.start()
        leaders = {group: next(m for m in simulator.machines if m.node.groups.is_leader(group)) for group in GROUPS}
        begin = {"sign-up": self._sign_up, "batch": self._batch, "largest": self._largest}.get(self.shape, self._append)
        request, others = await begin(cluster, leaders)
        await cluster.wait_until_none_left("prepared_parts")
        with self._observing(simulator):
            self._request = asyncio.ensure_future(request)
            await wait_until(self._request.done)
            await others()
            await wait_until(lambda: not any(ledger.prepared_at.values()), 2 * LOCKED_S_MAX)
        for machine in (each for each in simulator.machines if not each.is_up):
            machine.boot()
        await simulator.wait_until_healthy()
        await cluster.check_results()
        await cluster.wait_until_none_left("prepared_parts", "decisions")
        await simulator._wait_until_applied()
        self.longest_lock_s = ledger.longest_lock_s
        if self.longest_lock_s > LOCKED_S_MAX:
            ledger.report(f"a key was locked for {self.longest_lock_s:.2f} s")
        if self.crash is not None and len(self.steps) <= self.crash.at:
            ledger.report(f"there were only {len(self.steps)} steps")
        if self.crash is None and set(self.steps) != STEPS:
            ledger.report(f"the observed steps are {sorted(set(self.steps))}")

    async def _append(self, cluster: TransactionCluster, leaders: dict[int, Machine]) -> tuple[Any, Any]:
        """Returns the request, and what other clients do after it."""
        home, group = GROUPS[0], next(each for each in GROUPS if leaders[each] is not leaders[GROUPS[0]])
        self.parties = {"home's leader": leaders[home], "participant's leader": leaders[group]}
        if self.shape == "through a third node":
            self.parties["gateway"] = next(each for each in leaders.values() if each not in self.parties.values())
        lister, keys = cluster.lister, [*lists_in(home, 1), *lists_in(group, 1)]
        await lister.append(keys)
        gateway = self.parties.get("gateway", leaders[home if self.shape == "through the home" else group])
        lister._network = FirstThrough(gateway)

        async def read_and_write() -> None:
            for key in keys:
                await lister.get(key)
            await lister.append(keys[::-1])

        return lister.append(keys), read_and_write

    async def _largest(self, cluster: TransactionCluster, leaders: dict[int, Machine]) -> tuple[Any, Any]:
        """It spans one partition of each node. Afterwards all of its writes are visible, or none."""
        self.parties = {machine.name: machine for machine in leaders.values()}
        groups = {machine.name: group for group, machine in leaders.items()}.values()
        candidates = (b"large/%d" % number for number in count())
        keys = list(islice((key for key in candidates if group_of(key) in groups), TRANSACTION_READS_MAX))
        client, written = cluster.lister, keys[:TRANSACTION_WRITES_MAX]
        cluster.simulator.history.other_keys.update(keys)
        request = request_of([Set(key, key) for key in written], [Compare(key, exists=False) for key in keys])

        async def read_all() -> None:
            records = await client._read_together(written)
            versions = tuple(each.version for each in records.values() if each)
            client.require(len(versions) in (0, len(written)), f"only {len(versions)} of the writes are visible")
            if not self._request.cancelled():
                result = self._request.result()
                client.require(result.succeeded and result.results == versions, "the results are not what is stored")

        return client._transact(request), read_all

    async def _sign_up(self, cluster: TransactionCluster, leaders: dict[int, Machine]) -> tuple[Any, Any]:
        """The earlier holder of the address is deleted, so its claim is void."""
        registrar, user = cluster.registrar, USERS[0]
        earlier = next(key for key in USERS if leaders[group_of(key)] is not leaders[group_of(user)])
        self.parties = {"home's leader": leaders[group_of(user)], "probed leader": leaders[group_of(earlier)]}
        for address in map(str, range(100)):
            claim_leader = leaders[group_of_claim(escape(b"email") + escape(address.encode()), PARTITIONS)]
            if claim_leader not in self.parties.values():
                break
        self.parties["claim's leader"] = claim_leader
        await registrar.sign_up(earlier, address)
        await registrar._mutate_key(Delete(earlier))

        async def compete() -> None:
            with suppress(RingholdError):  # the client has checked it
                await registrar.sign_up(earlier, address)

        return registrar.sign_up(user, address), compete

    async def _batch(self, cluster: TransactionCluster, leaders: dict[int, Machine]) -> tuple[Any, Any]:
        """Afterwards other users want the same addresses."""
        homes = set(map(group_of, sharing_batch(GROUPS[0])))
        batch = sharing_batch(next(group for group in GROUPS if group not in homes))
        rivals = dict(zip((key for key in USERS if key not in batch), batch.values(), strict=False))
        self.parties = {machine.name: machine for machine in leaders.values()}
        return cluster.registrar.sign_up_together(batch), lambda: cluster.registrar.sign_up_together(rivals)

    @contextmanager
    def _observing(self, simulator: Simulator) -> Iterator[None]:
        """Each command is proposed by its leader, sent to a follower, applied, and answered."""
        network, check_frame = simulator._peer_network, simulator._peer_network.on_raft_frame

        def frame_sent(sender: Any, peer_id: str, frame: Any) -> None:
            check_frame(sender, peer_id, frame)
            for message in (each for each in frame.messages if each.group != SYSTEM_GROUP):
                for command in (each for entry in message.entries for each in LogEntry.FromString(entry).commands):
                    self._step_taken("replicated", parse_command(command))

        def observing(event: str, position: int) -> Any:
            def make(original: Any) -> Any:
                def observe(*arguments: Any) -> Any:
                    result = original(*arguments)
                    self._step_taken(event, arguments[position])
                    return result

                return observe

            return make

        def observing_answers(original: Any) -> Any:
            async def outcome(router: Any, proposal: Any) -> Any:
                applied = await original(router, proposal)
                self._step_taken("answered", proposal.command)
                return applied

            return outcome

        network.on_raft_frame = frame_sent
        with (
            patched(seams.PROPOSALS_PROPOSE_REQUEST, observing("proposed", 2)),
            patched(seams.RECORD_STATE_MACHINE_RUN, observing("applied", 1)),
            patched(seams.ROUTER_OUTCOME, observing_answers),
        ):
            yield
        network.on_raft_frame = check_frame

    def _step_taken(self, event: str, command: Any) -> None:
        """Only the first attempt counts, and only the first of its replicas. Of a batch, it is that of its claims."""
        if command.step is None:
            return
        kind = command.step.WhichOneof("kind")
        is_beginning = (kind, event) == ("prepare", "proposed")  # followers may still apply earlier attempts
        if not self._attempt and is_beginning and (self.shape != "batch" or command.step.prepare.claims):
            self._attempt = command.step.attempt
        if command.step.attempt != self._attempt or (step := (kind, command.request_id, event)) in self._seen:
            return
        self._seen.add(step)
        self.steps.append(f"{kind} {event}")
        if self.crash is not None and self.crash.at == len(self.steps) - 1:
            self._crash(self.crash)

    def _crash(self, crash: Crash) -> None:
        if crash.party == CLIENT:
            self._request.cancel()
            return
        machine = self.parties[crash.party]
        machine.process.countdown = 1
        machine.process.on_countdown = lambda: machine.crash(float(crash.loses_power), silently=crash.loses_power)


def run_transaction_crash(shape: str, crash: Crash | None = None) -> CrashResult:
    """Run a request with or without a crash."""
    run = CrashRun(shape, crash)
    with patched(seams.CLAIM_COLLECTOR_WAKE, lambda _: lambda _: None):  # it would remove the void claim first
        result = run_with_ledger(run.run, SEED, stops_at_violation=True)
    return CrashResult(result, run.steps, list(run.parties), run.longest_lock_s)


def all_crashes(shape: str, plain: CrashResult) -> Iterator[Crash]:
    """At each step of the run without a crash: the client goes, or a machine is killed, or loses power."""
    for at in range(len(plain.steps)):
        yield Crash(shape, at, CLIENT)
        yield from (Crash(shape, at, party, loses_power) for party in plain.parties for loses_power in (False, True))


def outcome_of(crash: Crash) -> tuple[Crash, Sequence[str], float]:
    """The crash, the violations of its run and its longest lock, for worker processes."""
    result = run_transaction_crash(crash.shape, crash)
    return crash, result.run.violations, result.longest_lock_s
