"""Sends each operation to the leader of its group, on this node or another one, and retries until the deadline.

An attempt lasts while its node is reachable and leads the group, because a retry would only add to that node's load.
If it found no leader, the next attempt goes to another replica. After an attempt that may have reached a leader, the
outcome of a mutation is unknown until the log provides it. The router therefore retries the same command with the same
request_id until it has an outcome (P3). Reads without a lease use ReadIndex, as in etcd.

A write enters at `Router.propose`, and a read at `Router.read`, and any other request at `Router.call_leader`.
forwarding.py carries an attempt to another node.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Any, TypeAlias, TypeVar

import msgspec

from ringhold.api.errors import DataLoss, Reason, RingholdError, Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ReadRequest, Reply, Request
from ringhold.core.wire.commands import NO_ANCHOR
from ringhold.core.wire.proximity import Proximity

from ...cluster.peers.exchange import Exchange, RequestLost, RequestNotSent
from ...cluster.peers.packed_calls import PackedOutcome
from ...cluster.peers.request_queue import WORKING_CHECK_S
from ...cluster.replication.commit_stages import CommitStages
from ...cluster.replication.groups import Groups, ReadMustWait
from ...cluster.replication.liveness import Liveness
from ...cluster.replication.pending import (
    AnchorOutOfRange,
    Applied,
    DiskFullForNow,
    KeysLocked,
    LeadershipLost,
    Mispredicted,
    NotLeader,
    ReadAnswer,
)
from ...cluster.replication.proposals import Proposals
from ...state.statemachine.cost import UNCHARGED_BYTES_MAX
from ...state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ...state.statemachine.encoding import Verdict
from ...state.statemachine.operations import Command
from .commit_timer import CommitTimer
from .failures import NOT_APPENDED, PEER_ERRORS, UNANSWERED
from .forwarding import AnswerHere, Forwarder, answer_in, applied_in, copy_of, matching_reply, rows_in
from .leader_cache import IsReachable, LeaderCache
from .outcomes import check_room
from .request_timing import RequestTiming, RequestTimings, has_result, slowest_stages, stages_in
from .retries import Attempts, RetryPolicy, isolated_error, no_healthy_replica

COMMANDS_PER_REQUEST_MAX = 64
"""Commands of a batch in one request. The receiving node appends all of them in one callback (P8)."""

Answer = TypeVar("Answer")

RECENT_REPLY_S_MAX = 60.0
"""An estimate of the log time falls behind by up to a tenth of the time since the leader's last reply."""


class LocalAttempt(msgspec.Struct, frozen=True):
    """An attempt on this node: the command is in the log's open entry, and the `CommitTimer` ends the attempt."""

    future: asyncio.Future[Applied]


class RemoteAttempt(msgspec.Struct, frozen=True):
    """An attempt on another node. `position` is the position of the outcome in the reply."""

    future: asyncio.Future[Reply] | asyncio.Future[Reply | PackedOutcome]
    position: int


Attempt: TypeAlias = LocalAttempt | RemoteAttempt | Exception
"""A running attempt, or the error that prevented it from starting."""


@dataclass(slots=True)
class Proposal:
    """A command and its latest attempt, at `target`. `has_gateway_anchor`: the router has chosen its anchor."""

    group: int
    command: Command
    deadline: float
    has_gateway_anchor: bool
    target: str
    attempt: Attempt = field(init=False)


class FailedAttempt(msgspec.Struct, frozen=True):
    """The first attempt of a command, which began at `began_at` and has ended without an outcome."""

    proposal: Proposal
    failure: Exception
    began_at: float


class ClaimsNeeded(RingholdError):
    """A command would give a record a new entry in a unique index, so it must go on with a coordinator.

    `verdict` lists the entries. `earlier_doubt` is the error to report if an earlier attempt may still be applied.
    """

    def __init__(self, proposal: Proposal, verdict: Applied) -> None:
        super().__init__(Reason.UNKNOWN, "the command needs claims")
        self.proposal = proposal
        self.verdict = verdict
        self.earlier_doubt: RingholdError | None = None


class Router:
    """Routes reads and commands by group. Raises the errors of api/errors.py."""

    def __init__(
        self,
        *,
        groups: Groups,
        proposals: Proposals,
        liveness: Liveness,
        proximity: Proximity,
        exchange: Exchange,
        answer_here: AnswerHere,
        retry_policy: RetryPolicy,
        rng: random.Random,
    ) -> None:
        self.node_id = groups.node_id
        self.clock = retry_policy.clock
        self.leader_cache = LeaderCache()
        self.timings = RequestTimings()
        self.retry_policy = retry_policy
        self.groups = groups
        self.proposals = proposals
        self._liveness = liveness
        self._proximity = proximity
        self._rng = rng
        self._commit_timer = CommitTimer(self._leads)
        self._charge: Callable[[str, int], None] | None = None
        self._forwarder = Forwarder(
            node_id=self.node_id,
            exchange=exchange,
            answer_here=answer_here,
            liveness=liveness,
            leader_cache=self.leader_cache,
            timings=self.timings,
            retry_policy=retry_policy,
            rng=rng,
        )
        # The rest of the node uses these methods of the forwarder through the router.
        self.request = self._forwarder.request
        self.relay = self._forwarder.relay
        self.is_reachable = self._forwarder.is_reachable

    def report_changes_to(self, charge: Callable[[str, int], None]) -> None:
        """Register `charge`, which gets a user's name and the bytes that a command changed beyond its own size."""
        self._charge = charge

    def report_changes(self, command: Command, applied: Applied) -> None:
        """Charge the user for what only the leader knows: derived entries, and rewritten or deleted records."""
        further_bytes = applied.changed_bytes - len(command.operations)
        if self._charge is not None and command.owner and further_bytes > UNCHARGED_BYTES_MAX:
            self._charge(command.owner.decode(), further_bytes)

    async def read(self, group: int, keys: Sequence[bytes], deadline: float, bytes_max: int = 0) -> ReadAnswer:
        """Read rows of one group, linearizably. Raises DataLoss, and Unavailable if no leader answers in time.

        With `bytes_max`, the answer may have only the first rows: see `Groups.read`.
        """
        if self.groups.is_leader(group) and not self.groups.cold_rows(group, keys):
            try:
                return self.groups.read(group, keys, bytes_max)
            except NotLeader, ReadMustWait:
                pass  # it has no lease, or a row is damaged or locked: an attempt waits, or finds the next leader
        attempts: Attempts | None = None  # almost every read succeeds at once, and needs none
        began_at = self.clock.now()
        while True:
            leader = self.pick_target(group)
            timeout_s = self.retry_policy.timeout_s(deadline) if attempts is None else attempts.timeout_s()
            try:
                if leader == self.node_id:
                    read = partial(read_waiting, self.groups, group, keys, bytes_max)
                    return await self.attempt_here(group, read, timeout_s, deadline)
                reply = await self._forwarder.send_read(leader, group, keys, bytes_max, timeout_s, deadline)
                answer = answer_in(reply, group, keys, bytes_max)
                self.leader_cache.record_reply(group, leader, answer.term, answer.log_time_ms, self.clock.now())
                return answer
            except (*UNANSWERED, Unavailable, KeysLocked) as error:
                attempts = attempts or self._attempts(group, deadline)
                attempts.target = leader
                await attempts.handle_failure(error, is_hopeless=self.is_hopeless(group))
            finally:
                if (took_s := self.clock.now() - began_at) >= self.timings.noted_from_s:
                    self.timings.note(deadline, RequestTiming(leader, took_s, CommitStages()))

    async def call_leader(self, group: int, request: Request, deadline: float) -> tuple[str, Reply]:
        """Send a request to the leader of a group, and wait while it works. It may be served more than once.

        Returns the leader, which may be this node, and its reply, whose body has the same name as the request's.
        Raises Unavailable if no leader answers in time, and the errors of the request's handler.
        """
        attempts = self._attempts(group, deadline)
        while True:
            leader = attempts.target = self.pick_target(group)
            try:
                if leader == self.node_id:
                    send = partial(self.request, leader, group, request)
                    reply = await self.attempt_here(group, send, attempts.timeout_s(), deadline)
                else:
                    reply = await self.request(leader, group, request, attempts.timeout_s(), deadline, led=(group,))
                return leader, matching_reply(request, reply)
            except (*UNANSWERED, Unavailable) as error:
                await attempts.handle_failure(error, is_hopeless=self.is_hopeless(group))
                request = copy_of(request)

    async def read_stale(self, group: int, keys: Sequence[bytes], deadline: float, bytes_max: int = 0) -> ReadAnswer:
        """Read rows from the replica on this node, or from the nearest other replica that answers.

        Raises Unavailable if none answers in time, and DataLoss if all answer that they have no healthy replica.
        """
        attempts = self._attempts(group, deadline)
        while True:
            failures: dict[str, Exception] = {}
            for replica in chain([self.node_id], self.other_replicas(group)):
                try:
                    if replica == self.node_id:
                        await prefetch_records(self.groups, group, keys, bytes_max, attempts.timeout_s())
                        return self.groups.read_stale(group, keys, bytes_max)
                    request = Request(read=ReadRequest(group=group, keys=keys, stale=True, bytes_max=bytes_max))
                    reply = await self.request(replica, group, request, attempts.timeout_s(), deadline)
                    answer = reply.read
                    behind_ms = answer.behind_ms if answer.HasField("behind_ms") else None
                    return ReadAnswer(rows_in(reply, keys, bytes_max), answer.term, answer.log_time_ms, behind_ms)
                except (*UNANSWERED, DataLoss, Unavailable) as error:
                    failures[replica] = error
            # Only if all of them say so: one that has not answered may be healthy.
            if all(
                isinstance(each, DataLoss) or (isinstance(each, NotLeader) and each.is_replica_lost)
                for each in map(failures.get, self.leader_cache.replicas(group))
            ):
                losses = (failure for failure in failures.values() if isinstance(failure, DataLoss))
                raise next(losses, no_healthy_replica([group]))
            if self._liveness.is_isolated:
                raise isolated_error("no replica was read")
            if any(isinstance(each, RequestLost) for each in failures.values()):
                attempts.record_unanswered()  # all replicas may be slow
            if not await attempts.pause():
                raise attempts.no_replica_error() from failures.popitem()[1]

    def other_replicas(self, group: int, preferred: Container[str] = ()) -> Iterator[str]:
        """The other nodes for a stale read: the nearest first, and the unreachable last. `preferred` breaks ties."""
        others = [node for node in self.leader_cache.replicas(group) if node != self.node_id]
        self._rng.shuffle(others)  # spreads the load, because the sort is stable
        near = self._proximity.nearest([node for node in others if self._forwarder.is_connected(node)])
        yield from sorted(others, key=lambda it: (not self.is_reachable(it), it not in near, it not in preferred))

    @property
    def is_isolated(self) -> bool:
        return self._liveness.is_isolated

    def is_cut_off(self) -> bool:
        return self._liveness.is_cut_off

    def _leads(self, group: int) -> bool:
        # A later term in the cache shows that this node was deposed, and does not know it yet.
        return self.groups.is_leader(group) and self.groups.term(group) >= self.leader_cache.get(group).term

    async def attempt_here(
        self, group: int, work: Callable[[float], Awaitable[Answer]], timeout_s: float, deadline: float
    ) -> Answer:
        """Run `work` with the time until the deadline. After `timeout_s`, raises RequestLost unless this node leads."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer
            if self._leads(group):
                timer = loop.call_later(WORKING_CHECK_S, check)
            else:
                scope.reschedule(loop.time())

        timer = loop.call_later(timeout_s, check)
        try:
            async with asyncio.timeout(None) as scope:
                return await work(timeout_s + self.retry_policy.overtime_s(timeout_s, deadline))
        except TimeoutError as error:
            raise RequestLost("this node has not answered as the leader in time") from error
        finally:
            timer.cancel()

    def pick_target(self, group: int, is_reachable: IsReachable | None = None) -> str:
        """Choose the next target: this node if it leads, else the cached leader if reachable, else the next replica.

        A caller with many groups can pass a cached `is_reachable`.
        """
        is_reachable = is_reachable or self.is_reachable
        if self._leads(group):
            return self.node_id
        cached = self.leader_cache.get(group)
        if is_reachable(cached.leader):
            return cached.leader
        if not self._forwarder.detours_to(group):
            self.leader_cache.mark_unreachable(group, cached.leader, is_reachable)
        elif cached.learned_at is None:  # the rotation prefers this node's replica, so it would skip some others
            self.leader_cache.follow_redirect(group, self._rng.choice(self.leader_cache.replicas(group)), cached.term)
        return self.leader_cache.leader(group)

    def record_refusals(self, node: str, leaders: Mapping[int, str | None]) -> None:
        """Record the leaders that `node` named for the groups it refused, unless the cached leader has changed."""
        for group, leader in sorted(leaders.items()):
            self.leader_cache.assignments.clear()
            cached = self.leader_cache.get(group)
            if cached.leader != node:  # another request has learned something newer
                continue
            self.leader_cache.record_relay(leader, node, self.is_reachable)
            if not self.leader_cache.follow_redirect(group, leader, cached.term):
                self.leader_cache.mark_unreachable(group, node, self.is_reachable)

    async def propose(self, group: int, command: Command, deadline: float) -> Applied:
        """Run a command, with as many attempts as the deadline allows, and return its outcome.

        A command without an anchor gets one here. All attempts that may have been applied use the same anchor.

        Raises Unavailable or Overloaded if nothing was applied, InDoubt if the outcome is unknown, and InvalidRequest.
        A command that resolves a request never raises InDoubt, because it can be retried. One that writes records may
        raise ClaimsNeeded, and therefore goes through the `Submitter`.
        """
        proposal, began_at = self._proposal(group, command, deadline), self.clock.now()
        timeout_s = self.retry_policy.timeout_s(deadline, size_bytes=len(command.operations))
        self._start_attempts(proposal.target, (proposal,), timeout_s, deadline)
        try:
            return await self._outcome(proposal)
        except PEER_ERRORS as failure:
            return await self._retry(proposal, failure)
        finally:
            if (took_s := self.clock.now() - began_at) >= self.timings.noted_from_s:
                self._note_timing((proposal,), took_s)

    async def propose_many(
        self, commands: Iterable[tuple[int, Command]], deadline: float
    ) -> list[Applied | RingholdError]:
        """Run commands concurrently. Returns for each what `propose` would return or raise, in the same order.

        Commands that need a retry are retried concurrently after all first attempts have ended.
        """
        firsts = await self.attempt_many(commands, deadline)
        failed = [each for each in firsts if isinstance(each, FailedAttempt)]
        retried = iter(await asyncio.gather(*map(self.retry, failed)))
        return [next(retried) if isinstance(each, FailedAttempt) else each for each in firsts]

    async def attempt_many(
        self, commands: Iterable[tuple[int, Command]], deadline: float
    ) -> list[Applied | FailedAttempt]:
        """Make the first attempt of each command. Those for the same node are sent in one message."""
        proposals = [self._proposal(group, command, deadline) for group, command in commands]
        began_at = self.clock.now()
        by_leader: dict[str, list[Proposal]] = {}
        for proposal in proposals:
            by_leader.setdefault(proposal.target, []).append(proposal)
        size_bytes = sum(len(each.command.operations) for each in proposals)
        timeout_s = self.retry_policy.timeout_s(deadline, size_bytes=size_bytes)
        # These attempts end together. If one is stuck, the others must have time left to be retried alone.
        until = deadline if len(proposals) == 1 else (began_at + deadline) / 2
        for leader, led in by_leader.items():
            for start in range(0, len(led), COMMANDS_PER_REQUEST_MAX):
                self._start_attempts(leader, led[start : start + COMMANDS_PER_REQUEST_MAX], timeout_s, until)
        running = [each.attempt for each in proposals if not isinstance(each.attempt, Exception)]
        all_ended = asyncio.Event()
        call_when_done((attempt.future for attempt in running), all_ended.set)
        try:
            await all_ended.wait()
        except asyncio.CancelledError:  # nobody awaits these futures, so nothing else cancels them
            for attempt in running:
                attempt.future.cancel()
            raise
        if proposals and (took_s := self.clock.now() - began_at) >= self.timings.noted_from_s:
            self._note_timing(proposals, took_s)
        return [await self._first_outcome(proposal, began_at) for proposal in proposals]

    async def retry(self, failed: FailedAttempt) -> Applied | RingholdError:
        """Go on with a command of `attempt_many`. Returns what `propose` would return or raise."""
        try:
            return await self._retry(failed.proposal, failed.failure)
        except RingholdError as error:
            return error
        finally:
            if (took_s := self.clock.now() - failed.began_at) >= self.timings.noted_from_s:
                self._note_timing((failed.proposal,), took_s)

    def _note_timing(self, proposals: Sequence[Proposal], took_s: float) -> None:
        """Split the time into the slowest attempt's commit stages and the rest, which counts as forwarding."""
        local = [each.attempt.future for each in proposals if isinstance(each.attempt, LocalAttempt)]
        replies = {each.attempt.future: each.target for each in proposals if isinstance(each.attempt, RemoteAttempt)}
        found = [
            (stages_in(reply.result()) if has_result(reply) else CommitStages(), leader)
            for reply, leader in replies.items()
        ]
        if local:
            found.append((slowest_stages(local), self.node_id))
        stages, leader = max(found, key=lambda each: sum(each[0]), default=(CommitStages(), proposals[0].target))
        # If this node leads and has no commit, it can't tell which stage is at fault.
        forward_s = max(0.0, took_s - sum(stages)) if replies or not local or any(stages) else 0.0
        self.timings.note(proposals[0].deadline, RequestTiming(leader, forward_s, stages))

    def _proposal(self, group: int, command: Command, deadline: float) -> Proposal:
        """Choose the first target. A command without an anchor gets the estimated log time of the group."""
        leader, has_gateway_anchor = self.pick_target(group), command.anchor_ms == NO_ANCHOR
        if has_gateway_anchor:  # never 0, which is NO_ANCHOR
            command.anchor_ms = max(1, self.estimated_log_time_ms(group))
        return Proposal(group, command, deadline, has_gateway_anchor, leader)

    def estimated_log_time_ms(self, group: int) -> int:
        """The group's current log time, as far as this node can tell; 0 if it is unknown."""
        if self.groups.is_supported_leader(group):
            return self.groups.log_time_ms(group)
        return self.leader_cache.get(group).log_time_at(self.clock.now())

    def recent_log_time_ms(self, group: int) -> int:
        """Like `estimated_log_time_ms`, but 0 unless the estimate is at most a few seconds behind."""
        if self.groups.is_supported_leader(group):
            return self.groups.log_time_ms(group)
        cached, now = self.leader_cache.get(group), self.clock.now()
        return cached.log_time_at(now) if now - cached.received_at <= RECENT_REPLY_S_MAX else 0

    async def _retry(self, proposal: Proposal, failure: Exception) -> Applied:
        """Retry a command whose first attempt had no outcome. Raises the same errors as `propose`."""
        attempts = self._attempts(proposal.group, proposal.deadline, proposal.command)
        while True:
            attempts.target = proposal.target
            match failure:
                case AnchorOutOfRange(log_time_ms=log_time_ms):
                    if not self._may_replace_anchor(proposal, attempts, log_time_ms):
                        raise attempts.anchor_error(failure) from failure
                    proposal.command.anchor_ms = log_time_ms
                case ClaimsNeeded():
                    if attempts.is_outcome_unknown:
                        failure.earlier_doubt = attempts.unless_in_doubt(failure)
                    raise failure
                case RingholdError() if not (is_transient(failure, proposal.command) or attempts.is_outcome_unknown):
                    raise failure  # the next attempt would be rejected too, and no earlier one was applied
                case _:  # a retry may succeed, or provide the outcome of an earlier attempt
                    await attempts.handle_failure(failure, is_hopeless=self.is_hopeless(proposal.group))
            proposal.target = self.pick_target(proposal.group)
            self._start_attempts(proposal.target, (proposal,), attempts.timeout_s(), proposal.deadline)
            try:
                return await self._outcome(proposal)
            except PEER_ERRORS as error:
                failure = error

    def _may_replace_anchor(self, proposal: Proposal, attempts: Attempts, log_time_ms: int) -> bool:
        """Whether a command whose anchor was rejected may go on with the leader's log time.

        An outcome is found only under its anchor. With a new one, a command could be applied twice if an earlier
        attempt may be in the log, or if the client repeats it with the anchor that it chose.
        """
        command = proposal.command
        if not command.finds_anchor:
            return proposal.has_gateway_anchor and not attempts.is_outcome_unknown
        if self.clock.now() >= proposal.deadline:  # the note that another gateway's attempt has left may have expired
            return False
        # An earlier time still finds the note of every attempt that has been sent.
        return log_time_ms < command.sent_ms or not attempts.is_outcome_unknown

    def is_hopeless(self, group: int) -> bool:
        """Whether no further attempt can succeed from here, because this node is isolated and not the leader.

        An isolated leader steps down within a second, unless it is the sole voter and needs no other node.
        """
        return self._liveness.is_isolated and not self.groups.is_leader(group)

    def _attempts(self, group: int, deadline: float, command: Command | None = None) -> Attempts:
        return Attempts(
            policy=self.retry_policy,
            leader_cache=self.leader_cache,
            is_reachable=self._forwarder.is_connected,
            is_cut_off=self.is_cut_off,
            group=group,
            deadline=deadline,
            command=command,
        )

    def _start_attempts(self, leader: str, proposals: Sequence[Proposal], timeout_s: float, until: float) -> None:
        """Start attempts on one node without waiting, so that they share a group commit or a frame.

        They wait for a working node `until` that time. If an attempt can't start, its proposal holds the error.
        """
        overtime_s = self.retry_policy.overtime_s(timeout_s, until)
        if leader == self.node_id:
            for proposal in proposals:
                try:
                    outcome = self.proposals.propose_request(
                        proposal.group, proposal.command, proposal.command.encode(), None, timeout_s + overtime_s
                    )
                except NOT_APPENDED as error:
                    proposal.attempt = error
                else:
                    self._commit_timer.add(outcome, proposal.group, timeout_s, overtime_s)
                    proposal.attempt = LocalAttempt(outcome)
            return
        try:
            reply = self._forwarder.send_commands(leader, proposals, timeout_s, overtime_s)
        except RequestNotSent as error:
            for proposal in proposals:
                proposal.attempt = error
            return
        for position, proposal in enumerate(proposals):
            proposal.attempt = RemoteAttempt(reply, position)

    async def _outcome(self, proposal: Proposal) -> Applied:
        """Wait for the outcome of the current attempt. Raises one of the PEER_ERRORS."""
        attempt = proposal.attempt
        if isinstance(attempt, Exception):
            raise attempt
        if isinstance(attempt, LocalAttempt):
            try:
                applied = await attempt.future
            except LeadershipLost as error:  # as after a lost reply, the command may still be committed
                raise RequestLost(str(error)) from error
            finally:
                self._commit_timer.waits.pop(attempt.future, None)
        else:
            applied = applied_in(await attempt.future, attempt.position, proposal.group)
            self.leader_cache.record_reply(
                proposal.group, proposal.target, applied.term, applied.log_time_ms, self.clock.now()
            )
        if applied.changed_bytes:
            self.report_changes(proposal.command, applied)
        if applied.outcome[0] != Verdict.APPLIED:
            check_anchor(applied, proposal.command)
            check_room(applied)  # raises for a verdict after which the command can be repeated
            if applied.outcome[0] == Verdict.NEEDS_CLAIMS and proposal.command.step is None:
                raise ClaimsNeeded(proposal, applied)
        return applied

    async def _first_outcome(self, proposal: Proposal, began_at: float) -> Applied | FailedAttempt:
        try:
            return await self._outcome(proposal)
        except PEER_ERRORS as failure:
            return FailedAttempt(proposal, failure, began_at)


def call_when_done(futures: Iterator[asyncio.Future[Any]], then: Callable[[], object]) -> None:
    """Call `then` when all futures are done.

    It waits for one at a time. Usually the others are done by then, because they share a group commit or a message.
    """
    for future in futures:
        if not future.done():
            future.add_done_callback(lambda _: call_when_done(futures, then))
            return
    then()


def is_transient(failure: RingholdError, command: Command) -> bool:
    """Whether a rejection is transient, so that another attempt of the command may succeed soon."""
    if isinstance(failure, KeysLocked):
        return command.step is None or command.step.may_wait
    return isinstance(failure, Unavailable | DiskFullForNow | Mispredicted)


async def prefetch_records(groups: Groups, group: int, keys: Sequence[bytes], bytes_max: int, timeout_s: float) -> None:
    """Prefetch the records that are not cached. Raises RequestLost, so that abandoned reads do not pile up."""
    if cold_rows := groups.cold_rows(group, keys):
        try:
            async with asyncio.timeout(timeout_s):
                await groups.prefetch(cold_rows, bytes_max)
        except TimeoutError as error:
            raise RequestLost("the disk has not returned the records in time") from error


async def read_waiting(
    groups: Groups, group: int, keys: Sequence[bytes], bytes_max: int, timeout_s: float
) -> ReadAnswer:
    """Read as leader, awaiting locks, and a majority if it has no lease. Raises NotLeader, RequestLost, KeysLocked."""
    await prefetch_records(groups, group, keys, bytes_max, timeout_s)
    try:
        if groups.has_read_lease(group):
            return groups.read(group, keys, bytes_max)
        try:
            async with asyncio.timeout(timeout_s):
                await groups.confirm_leadership(group)
        except TimeoutError as error:
            raise RequestLost("no majority has confirmed this leader in time") from error
        return groups.read_confirmed(group, keys, bytes_max)
    except ReadMustWait as wait:
        return await groups.read_after(wait, group, keys, bytes_max, timeout_s)


def check_anchor(applied: Applied, command: Command) -> None:
    """Raise AnchorOutOfRange if the mutations expired between their proposal and their entry, and so were not applied.

    This does not determine the outcome of an earlier attempt, whose record may already be deleted. For a command that
    resolves a request, expiry is a valid outcome.
    """
    in_window = command.anchor_ms >= applied.log_time_ms - DEDUPE_WINDOW_MS
    if (command.finds_anchor or not in_window) and not command.is_resolve and applied.outcome[0] == Verdict.EXPIRED:
        raise AnchorOutOfRange(applied.log_time_ms)
