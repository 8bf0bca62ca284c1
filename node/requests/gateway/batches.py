"""Runs batches: the reads of each partition in one request, and its mutations in as few commands as possible.

A mutation uses its own request id, or else the `shared_id`: the batch's id, or a random one if it has none. Mutations
with the same id and partition form a command, whose id `command_id` derives: `id`, then `id/1` once that is full.
The commands of all partitions run together, so that they share messages and the claims of unique values. There are two
exceptions. If two commands change the same key, those of their partition run in order. And if the caller has chosen the
batch's id, `id/1` and the later ones are *followers*, which wait for the verdict of `id` (see `_linked`).

*Work* is a CPU estimate, in parsed bytes (P8).
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from ringhold.api.errors import InDoubt, InvalidRequest, Reason, RingholdError
from ringhold.api.limits import Limits, too_large
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.edits import ZoneBudget, work_to_check, zoned_operands
from ringhold.core.language.slicing import per_slice
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX, NO_ANCHOR, command_id, is_drawn
from ringhold.core.wire.status import as_repeatable, to_operation_error
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...base.runtime.event_loop import next_slice
from ...base.runtime.slices import COMMANDS_S_MAX, ITEM_WORK, Slice
from ...base.runtime.waves import run_in_waves
from ...cluster.replication.pending import Applied, RecordLost
from ...state.statemachine.cost import CHECKING_WORK_MAX, checking_work, parsing_work
from ...state.statemachine.encoding import Verdict
from ...state.statemachine.levels import check_enabled
from ...state.statemachine.operations import Command, key_of
from ..router.anchors import (
    anchor_to_use,
    first_attempts_in_slices,
    first_attempts_ms,
    lacks_anchor,
    sending_time_ms,
)
from ..router.disk_trials import disk_refusals
from ..router.ordered_commands import held_back, holds_back, run_in_order
from ..router.outcomes import applied_outcome
from ..router.records import get_response, header_of, is_stale, stale_header_of
from ..router.response_memory import ResponseMemory, ResponseReservation
from .mutations import (
    MUTATIONS,
    Mutation,
    MutationRequest,
    fill_result,
    operation_of,
    previous_not_allowed,
    record_not_allowed,
    refusal_of,
)
from .patch_names import check_patch_names
from .submitter import Outcomes, Submitter

OPERATION_WORK = 256
"""The work of passing on one light operation. A batch that exceeds a time slice yields before it begins."""

LIGHT_OPERATION_BYTES_MAX = 256
"""The work of parsing is not counted for so small an operation."""

READS_PER_WAVE = 64
"""Partitions that a batch reads at a time. The leader of each may read one record in vain, to learn its size."""

WAVE_S_MAX = 0.25
"""After this time the next wave begins anyway, so that partitions without a leader do not fail other reads."""

READ_OVERCOMMIT = 4
"""The byte budgets of a wave add up to this multiple of the response's limit. Lower: more reads take turns."""

KeysAt: TypeAlias = list[tuple[int, bytes]]
"""Keys to read, each after the position of its operation in the batch."""


class BatchCommand(msgspec.Struct):
    """Mutations of a batch that form one command, and the positions of their operations in the batch.

    If a command is full, the next mutations go into another one, whose `request_id` derives from the same `given_id`.
    `mutations_counted` counts the mutations of this command and of those before it with that id, including mutations
    that were rejected.
    """

    partition: int
    given_id: bytes
    request_id: bytes
    anchor: int
    mutations_counted: int
    owner: bytes | None
    has_callers_id: bool
    positions: list[int] = msgspec.field(default_factory=list)
    operations: list[bytes] = msgspec.field(default_factory=list)
    mutations: list[Mutation] = msgspec.field(default_factory=list)
    has_patches: bool = False
    finds_anchor: bool = False
    followers: Sequence["BatchCommand"] = ()

    @property
    def lacks_anchor(self) -> bool:
        """Whether the caller has given it an id, but no anchor, so that it needs that of its first attempt."""
        return self.has_callers_id and lacks_anchor(self.anchor)

    def command(self) -> Command:
        operations = b"".join(self.operations)
        return Command(
            self.request_id,
            self.anchor,
            operations,
            len(self.operations),
            owner=self.owner,
            has_patches=self.has_patches,
            finds_anchor=self.finds_anchor,
        )


class PartitionWrites(msgspec.Struct):
    """The commands of one partition that are still to run. It `is_ordered` if two of them change the same key."""

    group: int
    commands: list[BatchCommand]
    is_ordered: bool


def have_common_key(commands: Sequence[BatchCommand]) -> bool:
    """Whether two commands change the same key, so that a retry of the first could overtake the second."""
    keys = [set(map(key_of, each.operations)) for each in commands]
    return len(set().union(*keys)) < sum(map(len, keys))


def by_partition(commands: Iterable[BatchCommand]) -> list[PartitionWrites]:
    grouped: dict[int, list[BatchCommand]] = {}
    for each in commands:
        if each.positions:  # else all of its mutations were rejected
            grouped.setdefault(each.partition, []).append(each)
    return [
        PartitionWrites(group_of_partition(partition), own, len(own) > 1 and have_common_key(own))
        for partition, own in grouped.items()
    ]


class BatchInProgress:
    """One batch: its operations, grouped by partition, and their results by position."""

    def __init__(
        self,
        *,
        submitter: Submitter,
        topology: Callable[[], Topology],
        limits: Limits,
        user: Permissions | None,
        deadline: float,
    ) -> None:
        self._submitter = submitter
        self._router = submitter.router
        self._topology = topology
        self._limits = limits
        self._user = user
        self._owner = owner_of(user)
        self._deadline = deadline
        self._results: list[kv_pb2.OperationResult] = []
        self._is_large = False
        self._has_callers_id = False
        """Whether the batch came with an id. Otherwise the gateway has made one."""
        self._callers_id = b""
        """The batch's id, unless it was generated and so cannot have been used for other operations."""
        self._commands: list[BatchCommand] = []
        self._open: dict[tuple[int, bytes], BatchCommand] = {}
        self._reads: dict[tuple[int, bool], KeysAt] = {}
        self._bytes_max = limits.batch_bytes_max
        self._response_bytes = 0
        self._zones: ZoneBudget | None = None
        self._is_full = False
        self._reservation: ResponseReservation | None = None
        self._large_read = asyncio.Lock()
        self._filling: Slice | None = None
        """The time slice that all reads of a large batch share, because their answers arrive together."""

    async def run(self, request: kv_pb2.BatchRequest, shared_id: bytes, memory: ResponseMemory) -> kv_pb2.BatchResponse:
        """Run the batch as `Gateway.batch` describes. The records that it reads count toward `memory`."""
        response = kv_pb2.BatchResponse()
        self._results = [response.results.add() for _ in range(len(request.operations))]
        self._is_large = len(self._results) > per_slice(OPERATION_WORK)
        if self._is_large:
            self._filling = Slice()
            await next_slice()
        self._has_callers_id = bool(request.request_id)
        if request.request_id and not is_drawn(request.request_id):
            self._callers_id = request.request_id
        await self._sort_operations(request, shared_id)
        async with memory.enter() if self._reads else nullcontext() as self._reservation:
            if len(self._reads) > READS_PER_WAVE:
                reads = [self._read_in_waves()]
            else:
                reads = [self._read_partition(*where, items) for where, items in self._reads.items()]
            await asyncio.gather(*reads, self._write(by_partition(self._commands)))
        return response

    async def _sort_operations(self, request: kv_pb2.BatchRequest, shared_id: bytes) -> None:
        """Group the operations by partition. Mutations without a request_id use `shared_id`."""
        topology = self._topology()
        partitions, work = topology.partitions, 0
        checking = Slice(work_max=CHECKING_WORK_MAX, seconds_max=COMMANDS_S_MAX)
        light_work = CHECKING_WORK_MAX // per_slice(OPERATION_WORK)  # 128 light operations fill a slice
        step_work = CHECKING_WORK_MAX // 8  # the slice, which reads the clock, is asked only this often
        for position, operation in enumerate(request.operations):
            if position and work >= step_work:
                if checking.spend(work):
                    await checking.pause()
                work = 0
            work += light_work
            try:
                match operation.WhichOneof("kind"):
                    case "get":
                        read, key = operation.get, operation.get.key
                        self._limits.check_key(key)
                        where = partition_of(key, partitions), is_stale(read.consistency)
                        self._reads.setdefault(where, []).append((position, key))
                    case None:
                        message = f"operation {position} of the batch is empty"
                        raise InvalidRequest(Reason.BATCH_OPERATION_EMPTY, message)
                    case kind:
                        asked = getattr(operation, kind)
                        command = self._command_for(partition_of(asked.key, partitions), asked, shared_id)
                        if kind == "patch":
                            await check_patch_names([asked])
                        work += self._add_mutation(position, asked, command, topology)
            except RingholdError as error:
                self._fail((position,), error)
                work += step_work if operation.HasField("patch") else 0  # it may have been parsed to its end

    def _add_mutation(self, position: int, asked: MutationRequest, command: BatchCommand, topology: Topology) -> int:
        """Check a mutation and add it to its command. Returns the extra work of a heavy one. Raises RingholdError."""
        if getattr(asked, "return_previous", False):
            raise previous_not_allowed()
        if type(asked) is kv_pb2.PatchRequest and (asked.edits.fields or asked.condition.matches):
            self._zones = self._zones or ZoneBudget()
            self._zones.spend([*zoned_operands(asked.edits), asked.condition.matches.encode()])
        encoded = operation_of(asked, self._limits)
        check_enabled(encoded, topology.effective_level)
        work = 0
        if type(asked) is kv_pb2.PatchRequest:
            if asked.return_record:
                raise record_not_allowed()
            command.has_patches = True
            work += work_to_check(asked.edits.fields, len(asked.edits.forms), asked.condition.matches)
        if len(encoded) > LIGHT_OPERATION_BYTES_MAX:
            work += checking_work(encoded, has_patches=type(asked) is kv_pb2.PatchRequest)
        command.positions.append(position)
        command.operations.append(encoded)
        command.mutations.append(MUTATIONS[type(asked)])
        return work

    def _command_for(self, partition: int, request: MutationRequest, shared_id: bytes) -> BatchCommand:
        """Return the command that a mutation belongs to. Its anchor is the first one that any of its mutations has.

        A mutation that is rejected counts too: a client that received no response must be able to derive the same ids.
        """
        key = (partition, request.request_id or shared_id)
        command = self._open.get(key)
        counted = command.mutations_counted if command else 0
        if command is None or counted % MUTATIONS_PER_COMMAND_MAX == 0:
            has_callers_id = self._has_callers_id or bool(request.request_id)
            command = self._open[key] = BatchCommand(
                partition, key[1], command_id(key[1], counted), request.anchor, counted, self._owner, has_callers_id
            )
            self._commands.append(command)
        command.mutations_counted += 1
        command.anchor = command.anchor or request.anchor
        return command

    async def _read_in_waves(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            wave: list[asyncio.Task[None]] = []
            for where, items in self._reads.items():
                if len(wave) == READS_PER_WAVE:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(WAVE_S_MAX):
                            await asyncio.shield(asyncio.gather(*wave, return_exceptions=True))
                    wave = []
                wave.append(tasks.create_task(self._read_partition(*where, items)))

    async def _read_partition(self, partition: int, stale: bool, items: KeysAt) -> None:
        """Read the keys of a batch in one partition, while the response has room (P12).

        Partitions are read concurrently, each within its own byte budget. Those that need more then take turns. The
        first record that does not fit ends all reading.
        """
        budget = self._bytes_max * READ_OVERCOMMIT // min(len(self._reads), READS_PER_WAVE)
        if unread := await self._read_within(budget, partition, stale, items):
            async with self._large_read:
                unread = await self._read_within(self._bytes_max, partition, stale, unread)
                self._is_full |= bool(unread)
            limit = self._bytes_max  # the size of the records that were left out is not known
            message = f"the answer to this batch has no room for more records, at most {limit} bytes are allowed"
            error = InvalidRequest(Reason.ANSWER_TOO_LARGE, message, {"size": str(limit + 1), "limit": str(limit)})
            self._fail((position for position, _ in unread), error)

    async def _read_within(self, bytes_max: int, partition: int, stale: bool, items: KeysAt) -> KeysAt:
        """Fill the results of the first items, whose records fit into `bytes_max`. Returns the others."""
        if self._is_full:
            return items
        topology, read = self._topology(), self._router.read_stale if stale else self._router.read
        bytes_max = max(1, min(bytes_max, self._bytes_max - self._response_bytes))  # 0 would mean no limit
        try:
            answer = await read(group_of_partition(partition), [key for _, key in items], self._deadline, bytes_max)
            rows = self._reserve(answer.rows)
        except RingholdError as error:
            if len(items) > 1 and isinstance(error, RecordLost):
                middle = len(items) // 2  # a lost record must not fail the reads of the others
                unread = await self._read_within(bytes_max, partition, stale, items[:middle])
                return unread + await self._read_within(bytes_max, partition, stale, items[middle:])
            self._fail((position for position, _ in items), error)
            return []
        if stale:
            header = stale_header_of(partition, topology, answer.behind_ms)
        else:
            header = header_of(partition, topology, answer.log_time_ms)
        if self._filling is not None:
            self._filling.resume()
        for (position, _), row in zip(items, rows, strict=False):
            if self._filling is not None and self._filling.spend(ITEM_WORK):
                await self._filling.pause()
            try:
                self._results[position].get.CopyFrom(get_response(row, header))
                if answer.versions_may_return:
                    self._results[position].get.version_may_return = True
            except RingholdError as error:
                self._fail((position,), error)
        return items[len(rows) :]

    def _reserve(self, rows: Sequence[bytes | None]) -> Sequence[bytes | None]:
        """Reserve room in the response for the first rows that fit, and return them. Raises Overloaded."""
        assert self._reservation is not None
        size, fitting = 0, rows
        for count, row in enumerate(rows):
            if self._response_bytes + size + len(row or b"") > self._bytes_max:
                fitting = rows[:count]
                break
            size += len(row or b"")
        self._reservation.add(size)
        self._response_bytes += size
        self._is_full |= len(fitting) < len(rows)
        return fitting

    async def _write(self, partitions: list[PartitionWrites]) -> None:
        """Give the commands the anchors that they lack, and run them."""
        if any(map(self._must_ask_for_anchors, partitions)):
            await run_in_waves(
                map(self._with_anchors, partitions), self._run_anchored, self._router.clock, self._deadline
            )
            return
        anchored = [each for writes in partitions for each in await self._with_anchors(writes)]  # nothing waits
        await self._run_anchored(anchored)

    def _must_ask_for_anchors(self, writes: PartitionWrites) -> bool:
        """Whether `_with_anchors` has to wait for the partition's leader."""
        if not any(each.lacks_anchor for each in writes.commands):
            return False
        return not (self._can_find_anchors(writes) and self._router.recent_log_time_ms(writes.group))

    def _can_find_anchors(self, writes: PartitionWrites) -> bool:
        """Whether the replicas can find the lacking anchors.

        Ordered commands name each other by their real ones. And commands whose ids derive from one id must get their
        notes together, because the Python client repeats all of them with the anchor of the first.
        """
        if writes.is_ordered or any(each.request_id != each.given_id for each in writes.commands):
            return False
        return all(each.anchor == NO_ANCHOR for each in writes.commands if each.lacks_anchor)

    async def _with_anchors(self, writes: PartitionWrites) -> list[PartitionWrites]:
        """Prepare the commands of a partition that lack anchors. Returns the partition, unless all have ended."""
        lacking = [each for each in writes.commands if each.lacks_anchor]
        try:
            if lacking and self._can_find_anchors(writes):
                sent_ms = await sending_time_ms(self._router, writes.group, self._deadline)
                for command in lacking:
                    command.anchor, command.finds_anchor = sent_ms, True
            elif lacking:
                if self._router.proposals.is_any_disk_full:
                    await self._leave_out_refused(writes)
                await self._learn_anchors(writes)
        except RingholdError as error:
            self._fail((position for each in writes.commands for position in each.positions), error)
            return []
        return [writes] if writes.commands else []

    async def _leave_out_refused(self, writes: PartitionWrites) -> None:
        """Fail the commands that a full disk would refuse, so that they store no notes.

        Commands that get their notes together, or keep their order, fail here only if none of them can be applied.
        """
        related: dict[bytes, list[tuple[BatchCommand, RingholdError | None]]] = {}
        for command, refusal in zip(writes.commands, await self._trials(writes.group, writes.commands), strict=True):
            related.setdefault(b"" if writes.is_ordered else command.given_id, []).append((command, refusal))
        failed = set()
        for members in related.values():
            refused = [(command, refusal) for command, refusal in members if refusal is not None]
            is_first_refused = members[0][1] is not None
            if len(refused) == len(members) or (writes.is_ordered and is_first_refused):
                for command, refusal in members:
                    self._fail(command.positions, refusal or refused[0][1])
                    failed.add(command.positions[0])
            elif refused:  # an admitted command earns the room for their notes, by a trial under each of their ids
                admitted = next(command for command, refusal in members if refusal is None)
                await self._trials(writes.group, [replace(admitted, request_id=each.request_id) for each, _ in refused])
        writes.commands = [each for each in writes.commands if each.positions[0] not in failed]

    async def _trials(self, group: int, commands: Sequence[BatchCommand]) -> list[RingholdError | None]:
        refusals: list[RingholdError | None] = []
        for portion in cut_by_work(commands):
            await next_slice()
            refusals += await disk_refusals(self._router, [(group, each.command()) for each in portion], self._deadline)
        return refusals

    async def _learn_anchors(self, writes: PartitionWrites) -> None:
        """Read or store the notes of the commands that lack anchors. Those that only ask for theirs end here."""
        lacking = [each for each in writes.commands if each.lacks_anchor]
        if not lacking:
            return
        learn = first_attempts_in_slices if self._is_large else first_attempts_ms
        request_ids = [each.request_id for each in lacking]
        firsts_ms = await learn(self._router, writes.group, request_ids, self._owner, self._deadline)
        answered = set()
        for command, first_ms in zip(lacking, firsts_ms, strict=True):
            try:
                command.anchor = anchor_to_use(command.anchor, first_ms)
            except InvalidRequest as error:
                self._fail(command.positions, error)
                answered.add(command.positions[0])
        writes.commands = [each for each in writes.commands if each.positions[0] not in answered]

    async def _run_anchored(self, partitions: Sequence[PartitionWrites]) -> None:
        independent: list[BatchCommand] = []
        for writes in partitions:
            if not writes.is_ordered:
                independent += self._without_followers(writes.commands)
        if ordered := [self._run_in_order(each.commands) for each in partitions if each.is_ordered]:
            await asyncio.gather(*ordered, self._run_independent(independent))
        else:
            await self._run_independent(independent)

    def _without_followers(self, commands: list[BatchCommand]) -> list[BatchCommand]:
        """The commands of a partition that can begin. The first linked one takes the other linked ones as followers."""
        if len(commands) == 1 or not (linked := self._linked(commands)):
            return commands
        first, *following = linked
        commands[first].followers = [commands[position] for position in following]
        return [each for position, each in enumerate(commands) if position not in following]

    def _linked(self, commands: Sequence[BatchCommand]) -> list[int]:
        """The positions of the commands whose ids derive from `_callers_id`; empty unless there are several.

        If another batch has used that id, perhaps only the first detects it, so the others must wait for its verdict.
        """
        if not self._callers_id:
            return []
        positions = [position for position, each in enumerate(commands) if each.given_id == self._callers_id]
        return positions if len(positions) > 1 else []

    async def _run_in_order(self, commands: Sequence[BatchCommand]) -> None:
        topology, group = self._topology(), group_of_partition(commands[0].partition)
        proposed = [each.command() for each in commands]
        linked = self._linked(commands)
        outcomes = await run_in_order(self._router, self._submitter.submit, group, proposed, self._deadline, linked)
        for command, outcome in zip(commands, outcomes, strict=True):
            self._fill(command, outcome, topology)

    async def _run_independent(self, commands: Sequence[BatchCommand]) -> None:
        """Run commands that may apply in any order, in portions, because a leader parses each at once (P8)."""
        slices = cut_by_work(commands) if self._is_large else [commands]
        if len(slices) == 1:
            await self._run_at_once(commands)
        else:
            await asyncio.gather(*map(self._run_in_next_slice, slices))

    async def _run_in_next_slice(self, commands: Sequence[BatchCommand]) -> None:
        await next_slice()
        await self._run_at_once(commands)

    async def _run_at_once(self, commands: Sequence[BatchCommand]) -> None:
        topology = self._topology()
        proposed = [(group_of_partition(each.partition), each.command()) for each in commands]
        await self._submitter.submit_reporting(proposed, self._deadline, partial(self._conclude, commands, topology))

    async def _conclude(self, commands: Sequence[BatchCommand], topology: Topology, outcomes: Outcomes) -> None:
        """Fill in the results of the commands that have ended, and run their followers."""
        filling = Slice() if self._is_large and outcomes else None
        if filling is not None:
            await filling.pause()
        followers: list[BatchCommand] = []
        for at, outcome in outcomes.items():
            command = commands[at]
            self._fill(command, outcome, topology)
            if command.followers and (shared := outcome_of_followers(outcome)) is not None:
                for follower in command.followers:
                    self._fill(follower, shared, topology)
            else:
                followers += command.followers
            if filling is not None and filling.spend(len(command.operations) * ITEM_WORK):
                await filling.pause()
        if followers:
            await self._run_independent(followers)

    def _fill(self, command: BatchCommand, applied: Applied | RingholdError, topology: Topology) -> None:
        try:
            if isinstance(applied, RingholdError):
                raise applied
            outcome = applied_outcome(applied, len(command.operations))
        except InDoubt as error:  # the client resolves each mutation by its own key
            for position, operation in zip(command.positions, command.operations, strict=True):
                doubt = error.with_key(key_of(operation))
                self._fail((position,), as_repeatable(doubt) if command.has_callers_id else doubt)
        except RingholdError as error:
            self._fail(command.positions, error)
        else:
            header = header_of(command.partition, topology, applied.log_time_ms)
            each = zip(command.positions, command.mutations, command.operations, outcome.results, strict=True)
            for position, mutation, operation, result in each:
                if result.refusal:
                    self._fail((position,), refusal_of(result, header.log_time_ms, self._user, key_of(operation)))
                else:
                    fill_result(self._results[position], mutation, result, header)

    def _fail(self, positions: Iterable[int], error: RingholdError) -> None:
        encoded = to_operation_error(error)
        for position in positions:
            self._results[position].error.CopyFrom(encoded)


def outcome_of_followers(first: Applied | RingholdError) -> Applied | RingholdError | None:
    """What the followers of a command get without running. None if they run."""
    if isinstance(first, Applied):
        return first if first.outcome[0] == Verdict.REUSED else None
    if first.reason == Reason.DISK_FULL or not holds_back(first):  # it concerns only the first: they may be deletes
        return None
    return held_back(first)  # it is unknown whether another batch has used the id


def cut_by_work(commands: Sequence[BatchCommand]) -> Sequence[Sequence[BatchCommand]]:
    slices: list[list[BatchCommand]] = [[]]
    work = 0
    for command in commands:
        if work >= CHECKING_WORK_MAX:
            slices.append([])
            work = 0
        slices[-1].append(command)
        work += parsing_work(b"".join(command.operations))
    return slices


def check_batch(request: kv_pb2.BatchRequest, limits: Limits) -> None:
    limits.check_batch_length(len(request.operations))
    if (size := request.ByteSize()) > limits.batch_bytes_max:
        raise too_large(Reason.BATCH_TOO_LARGE, "the batch", size, limits.batch_bytes_max)
    limits.check_request_id(request.request_id)
