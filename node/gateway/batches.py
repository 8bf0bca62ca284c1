"""Runs batches: the reads of each partition in one request, and its mutations in as few commands as possible.

A mutation uses its own request id, or else the `shared_id`: the batch's id, or a random one if it has none. Mutations
with the same id and partition form a command, whose id `command_id` derives: `id`, then `id/1` once that is full.
Commands run concurrently, unless they share a key or are `_linked`. *Work* is a CPU estimate, in parsed bytes (P8).
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from itertools import starmap
from typing import TypeAlias

import msgspec

from ...api._internal.documents.edits import ZoneBudget, fit_to_level, work_to_check, zoned_operands
from ...api._internal.slicing import per_slice
from ...api._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX, command_id, is_drawn
from ...api._internal.wire.status import as_repeatable, to_operation_error
from ...api.errors import InDoubt, InvalidRequest, Reason, RingholdError
from ...api.limits import Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.access import Permissions
from ...ring.hashing import partition_of
from ...ring.topology import Topology, group_of_partition
from ..replication.pending import Applied, RecordLost
from ..router.anchors import anchor_to_use, can_find_anchor, first_attempts_ms, lacks_anchor, sending_time_ms
from ..router.ordered_commands import run_in_order
from ..router.outcomes import applied_outcome
from ..router.records import get_response, header_of, is_stale, stale_header_of
from ..router.response_memory import ResponseMemory, ResponseReservation
from ..runtime.event_loop import next_slice
from ..runtime.slices import COMMANDS_S_MAX, ITEM_WORK, Slice
from ..statemachine.cost import CHECKING_WORK_MAX, checking_work, parsing_work
from ..statemachine.levels import check_enabled, owner_at
from ..statemachine.operations import Command, key_of
from ..transactions.mutations import (
    MUTATIONS,
    Mutation,
    MutationRequest,
    fill_result,
    operation_of,
    previous_not_allowed,
    record_not_allowed,
)
from ..transactions.submitter import Submitter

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

    If a command is full, the next mutations go into another one. `mutations_counted` counts the mutations of this
    command and of those before it with the same request_id, including mutations that were rejected.
    """

    partition: int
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


def have_common_key(commands: Sequence[BatchCommand]) -> bool:
    """Whether two commands change the same key, so that a retry of the first could overtake the second."""
    keys = [set(map(key_of, each.operations)) for each in commands]
    return len(set().union(*keys)) < sum(map(len, keys))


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
        self._owner = owner_at(topology().feature_level, user)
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
        by_partition: dict[int, list[BatchCommand]] = {}
        unanchored: dict[int, list[BatchCommand]] = {}  # with an id from the caller, but no anchor
        for each in self._commands:
            if each.positions:  # else all of its mutations were rejected
                by_partition.setdefault(each.partition, []).append(each)
                if each.has_callers_id and lacks_anchor(each.anchor):
                    unanchored.setdefault(each.partition, []).append(each)
        anchoring = [(lacking, by_partition.pop(partition)) for partition, lacking in unanchored.items()]
        independent: list[BatchCommand] = []
        ordered: list[list[BatchCommand]] = []
        for commands in by_partition.values():
            if len(commands) > 1 and self._need_order(commands):
                ordered.append(commands)
            else:
                independent += commands
        async with memory.enter() if self._reads else nullcontext() as self._reservation:
            if len(self._reads) > READS_PER_WAVE:
                reads = [self._read_in_waves()]
            else:
                reads = [self._read_partition(*where, items) for where, items in self._reads.items()]
            writes = [*starmap(self._anchor_and_run, anchoring), *map(self._run_in_order, ordered)]
            await asyncio.gather(*reads, *writes, self._run_independent(independent))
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
                        work += self._add_mutation(position, getattr(operation, kind), shared_id, topology)
            except RingholdError as error:
                self._fail((position,), error)
                work += step_work if operation.HasField("patch") else 0  # it may have been parsed to its end

    def _add_mutation(self, position: int, asked: MutationRequest, shared_id: bytes, topology: Topology) -> int:
        """Check a mutation and add it to its command. Returns the extra work of a heavy one. Raises RingholdError."""
        command = self._command_for(partition_of(asked.key, topology.partitions), asked, shared_id)
        if getattr(asked, "return_previous", False):
            raise previous_not_allowed()
        if type(asked) is kv_pb2.PatchRequest:
            fit_to_level(asked.edits, topology.feature_level)
            if asked.edits.fields:
                self._zones = self._zones or ZoneBudget()
                self._zones.spend(zoned_operands(asked.edits))
        encoded = operation_of(asked, self._limits)
        check_enabled(encoded, topology.feature_level)
        work = 0
        if type(asked) is kv_pb2.PatchRequest:
            if asked.return_record:
                raise record_not_allowed()
            command.has_patches = True
            work += work_to_check(asked.edits.fields, len(asked.edits.forms))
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
                partition, command_id(key[1], counted), request.anchor, counted, self._owner, has_callers_id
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

    async def _anchor_and_run(self, unanchored: Sequence[BatchCommand], commands: Sequence[BatchCommand]) -> None:
        """Run the commands of one partition. The caller has given those in `unanchored` an id, but no anchor."""
        group = group_of_partition(commands[0].partition)
        if len(commands) == 1 and can_find_anchor(commands[0].anchor, self._owner, self._topology().feature_level):
            await self._run_finding_anchor(group, commands[0])
            return
        anchors: list[int] = []
        try:
            count = per_slice(OPERATION_WORK)
            for start in range(0, len(unanchored), count):
                if self._is_large:
                    await next_slice()
                ids = [each.request_id for each in unanchored[start : start + count]]
                anchors += await first_attempts_ms(self._router, group, ids, self._owner, self._deadline)
        except RingholdError as error:
            self._fail((position for each in commands for position in each.positions), error)
            return
        if self._is_large:
            await next_slice()
        answered = set()
        for command, anchor in zip(unanchored, anchors, strict=True):
            try:
                command.anchor = anchor_to_use(command.anchor, anchor)
            except InvalidRequest as error:
                self._fail(command.positions, error)
                answered.add(command.positions[0])
        commands = [each for each in commands if each.positions[0] not in answered]
        if self._need_order(commands):
            await self._run_in_order(commands)
        else:
            await self._run_independent(commands)

    async def _run_finding_anchor(self, group: int, command: BatchCommand) -> None:
        """Run the only command of a partition. Several would need their real anchors to name their predecessors."""
        if self._is_large:
            await next_slice()
        try:
            command.anchor = await sending_time_ms(self._router, group, self._deadline)
        except RingholdError as error:
            self._fail(command.positions, error)
            return
        command.finds_anchor = True
        await self._run_at_once([command])

    def _linked(self, commands: Sequence[BatchCommand]) -> list[int]:
        """The positions of the commands whose ids derive from `_callers_id`; empty unless there are several.

        If another batch has used that id, perhaps only the first detects it, so the others must wait for its verdict.
        """
        if not self._callers_id:
            return []
        positions = [
            position
            for position, each in enumerate(commands)
            if each.request_id == command_id(self._callers_id, each.mutations_counted - 1)
        ]
        return positions if len(positions) > 1 else []

    def _need_order(self, commands: Sequence[BatchCommand]) -> bool:
        return bool(self._linked(commands)) or have_common_key(commands)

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
        outcomes = await self._submitter.submit_many(proposed, self._deadline)
        filling = Slice() if self._is_large and commands else None
        if filling is not None:
            await filling.pause()
        for command, outcome in zip(commands, outcomes, strict=True):
            self._fill(command, outcome, topology)
            if filling is not None and filling.spend(len(command.operations) * ITEM_WORK):
                await filling.pause()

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
            for position, mutation, result in zip(command.positions, command.mutations, outcome.results, strict=True):
                fill_result(self._results[position], mutation, result, header, self._user)

    def _fail(self, positions: Iterable[int], error: RingholdError) -> None:
        encoded = to_operation_error(error)
        for position in positions:
            self._results[position].error.CopyFrom(encoded)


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
