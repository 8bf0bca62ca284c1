"""Serves the requests of clients: checks them, routes them to the groups, and builds the ringhold.v1 responses.

Any node can be the gateway of any request. Deadlines are points on the node's clock. Invalid input is rejected before
anything else happens (P9). Errors are those of api/errors.py. `user` is the caller, None if the cluster has no users.
Its rights have been checked.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from typing import Any, TypeAlias

import msgspec

from ...api.commands import MUTATIONS_PER_COMMAND_MAX, REQUEST_ID_BYTES, command_id
from ...api.errors import DataLoss, InDoubt, InvalidRequest, KeyNotFound, Reason, RingholdError, error_for
from ...api.limits import Limits, too_large
from ...api.proto.ringhold.v1 import kv_pb2
from ...api.status import to_operation_error
from ...api.transactions import keys_of_transaction
from ...ring.access import Permissions
from ...ring.hashing import partition_of
from ...ring.topology import Topology, group_of_partition
from ..replication.pending import Applied
from ..runtime.event_loop import next_slice
from ..statemachine.encoding import OperationResult, Outcome, Verdict, decode_row
from ..statemachine.levels import check_enabled, owner_at
from ..statemachine.operations import READ, Command, encode_operation, encode_transaction, key_of, kind_of
from .delete_range import RangeDeletes
from .gathering import Gathering, GatheringRoom
from .mutations import MutationRequest, fill_result, mutation_result, operation_of, previous_not_allowed, refusal_of
from .outcomes import applied_outcome, check_answered, read_outcome, unreadable
from .queries.counts import Counts
from .queries.index_query import IndexQueries, fill_record, is_stale
from .queries.scan import scan_page
from .routing.ordered_commands import OrderedCommands
from .routing.router import Router
from .transactions import only_partition, operations_of
from .watch.streams import Watches

OPERATIONS_PER_SLICE = 128

READS_PER_WAVE = 64
"""Partitions that a batch reads at a time. The leader of each may read one record in vain, to learn its size."""

WAVE_S_MAX = 0.25
"""Then the next wave begins in any case, so that partitions without a leader do not fail the reads of others."""

READ_OVERCOMMIT = 4
"""The shares of a wave add up to this multiple of the room in the response. Lowering it: more reads need a turn."""

REQUEST_OUTCOMES: Mapping[Verdict, kv_pb2.RequestOutcome] = {
    Verdict.APPLIED: kv_pb2.REQUEST_OUTCOME_APPLIED,
    Verdict.ABORTED: kv_pb2.REQUEST_OUTCOME_ABORTED,
    Verdict.EXPIRED: kv_pb2.REQUEST_OUTCOME_UNKNOWN,
}
"""The outcome of a request, by the verdict on the command that resolves it."""

RowsRead: TypeAlias = tuple[kv_pb2.Header, Sequence[bytes | None]]
"""The header of the response, and the rows under the requested keys."""


class Gateway:
    """Serves reads and mutations of every key, wherever its partition is led."""

    def __init__(
        self,
        *,
        router: Router,
        ordered_commands: OrderedCommands,
        index_queries: IndexQueries,
        watches: Watches,
        topology: Callable[[], Topology],
        limits: Limits,
        rng: random.Random,
    ) -> None:
        self.watches = watches
        self._router = router
        self._ordered_commands = ordered_commands
        self._index_queries = index_queries
        self._topology = topology
        self._limits = limits
        self._rng = rng
        self._batch_room = GatheringRoom(limits.gathered_bytes_max)
        self._counts = Counts(index_queries, limits)
        self._range_deletes = RangeDeletes(router=router, limits=limits, rng=rng)

    async def get(self, request: kv_pb2.GetRequest, deadline: float) -> kv_pb2.GetResponse:
        """Read a record, linearizably or stale. Raises KeyNotFound, Unavailable, InvalidRequest."""
        key = request.key
        self._limits.check_key(key)
        read = self._read_stale if is_stale(request.consistency) else self._read_newest
        header, rows = await read(partition_of(key, self._topology().partitions), (key,), deadline)
        return get_response(rows[0], header)

    async def set(
        self, request: kv_pb2.SetRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.SetResponse:
        """Replace a record. Raises ConditionNotMet, Unavailable, InDoubt, Overloaded, InvalidRequest."""
        if request.return_previous:
            result, header, previous = await self._read_and_mutate(request, deadline, user)
            return kv_pb2.SetResponse(version=result.version, header=header, previous=previous)
        result, header = await self._mutate(request, deadline, user)
        return kv_pb2.SetResponse(version=result.version, header=header)

    async def delete(
        self, request: kv_pb2.DeleteRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.DeleteResponse:
        """Delete a record; succeeds if there is none. Raises the same errors as `set`."""
        if request.return_previous:
            result, header, previous = await self._read_and_mutate(request, deadline, user)
            return kv_pb2.DeleteResponse(
                existed=result.existed, version=result.version, header=header, previous=previous
            )
        result, header = await self._mutate(request, deadline, user)
        return kv_pb2.DeleteResponse(existed=result.existed, version=result.version, header=header)

    async def increment(
        self, request: kv_pb2.IncrementRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.IncrementResponse:
        """Add to the number in a record. Raises the same errors as `set`, and Conflict if it is not a number."""
        if request.return_previous:
            result, header, previous = await self._read_and_mutate(request, deadline, user)
            return kv_pb2.IncrementResponse(
                number=result.number, version=result.version, header=header, previous=previous
            )
        result, header = await self._mutate(request, deadline, user)
        return kv_pb2.IncrementResponse(number=result.number, version=result.version, header=header)

    async def touch(
        self, request: kv_pb2.TouchRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.TouchResponse:
        """Replace or remove the TTL of a record. Raises the same errors as `set`, and KeyNotFound."""
        result, header = await self._mutate(request, deadline, user)
        return kv_pb2.TouchResponse(version=result.version, header=header)

    async def transact(
        self, request: kv_pb2.TransactRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.TransactResponse:
        """Run a transaction as one command. Raises the errors of its mutations."""
        when, then, otherwise = operations_of(request, self._limits)
        keys = keys_of_transaction(request)
        transaction = encode_transaction(keys[0], when, then, otherwise)
        outcome, header = await self._propose_transaction(request, keys, transaction, deadline, user)
        return transact_response(outcome, then if outcome.succeeded else otherwise, header)

    async def resolve(
        self, request: kv_pb2.ResolveRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.ResolveResponse:
        """Determine the outcome of an earlier request and make it final.

        Raises Unavailable or Overloaded if the outcome is still unknown; the call can be repeated. Raises
        InvalidRequest.
        """
        self._limits.check_key(request.key)
        self._limits.check_resolvable(request.request_id, request.anchor)
        topology = self._topology()
        owner = owner_at(topology.feature_level, user)
        command = Command(request.request_id, request.anchor, is_resolve=True, owner=owner)
        partition = partition_of(request.key, topology.partitions)
        applied = await self._router.propose(group_of_partition(partition), command, deadline)
        return resolve_response(applied, header_of(partition, topology, applied.log_time_ms))

    async def get_by_index(
        self, request: kv_pb2.GetByIndexRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.GetByIndexResponse:
        """Return one page of matches, or their number. Raises Incomplete, DataLoss, InvalidRequest."""
        if request.count_only:
            return await self._counts.matches(request, self._topology(), deadline)
        return await self._index_queries.get_page(request, self._topology(), deadline, user)

    async def scan(self, request: kv_pb2.ScanRequest, deadline: float) -> kv_pb2.ScanResponse:
        """Return one page of records, or their number. Raises Incomplete, DataLoss, InvalidRequest."""
        if request.count_only:
            return await self._counts.records(request, self._topology(), deadline)
        return await scan_page(request, self._index_queries, self._limits, self._topology(), deadline)

    async def list_indexes(self, request: kv_pb2.ListIndexesRequest, deadline: float) -> kv_pb2.ListIndexesResponse:
        """Count one page of index entries. Raises Incomplete, DataLoss, InvalidRequest."""
        return await self._counts.indexes(request, self._topology(), deadline)

    async def delete_range(
        self, request: kv_pb2.DeleteRangeRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.DeleteRangeResponse:
        """Delete one page of records, or count it. Raises Incomplete, DataLoss, InvalidRequest."""
        if not request.dry_run:
            return await self._range_deletes.delete_page(request, self._topology(), deadline, user)
        selection: dict[str, Any] = {kind: getattr(request, kind)} if (kind := request.WhichOneof("match")) else {}
        page = await self.scan(
            kv_pb2.ScanRequest(count_only=True, page_token=request.page_token, **selection), deadline
        )
        return kv_pb2.DeleteRangeResponse(count=page.count, next_page_token=page.next_page_token)

    async def batch(
        self, request: kv_pb2.BatchRequest, deadline: float, user: Permissions | None = None
    ) -> kv_pb2.BatchResponse:
        """Run all operations concurrently. Mutations of the same key keep their order.

        An error of one operation is reported in its result and does not affect the others. Raises InvalidRequest if the
        call as a whole exceeds a limit.
        """
        check_batch(request, self._limits)
        owner = owner_at(self._topology().feature_level, user)
        batch = BatchInProgress(operations=len(request.operations), bytes_max=self._limits.batch_bytes_max, owner=owner)
        await self._sort_operations(request, batch)
        independent, ordered = batch.independent_and_ordered()
        async with self._batch_room.enter() if batch.reads else nullcontext() as batch.gathering:
            if len(batch.reads) > READS_PER_WAVE:
                tasks = [self._read_in_waves(batch, deadline)]
            else:
                tasks = [self._read_for_batch(*where, items, batch, deadline) for where, items in batch.reads.items()]
            tasks += [self._run_in_order(in_order, batch, deadline) for in_order in ordered]
            tasks += [self._run_at_once(independent, batch, deadline)]
            await asyncio.gather(*tasks)
        return batch.response

    async def _sort_operations(self, request: kv_pb2.BatchRequest, batch: "BatchInProgress") -> None:
        """Group the operations by partition. Mutations without a request_id use the one of the batch."""
        shared_id = request.request_id or self._rng.randbytes(REQUEST_ID_BYTES)
        topology = self._topology()
        partitions = topology.partitions
        for position, operation in enumerate(request.operations):
            if position % OPERATIONS_PER_SLICE == 0 and batch.is_large:
                await next_slice()
            try:
                match operation.WhichOneof("kind"):
                    case "get":
                        read, key = operation.get, operation.get.key
                        self._limits.check_key(key)
                        where = partition_of(key, partitions), is_stale(read.consistency)
                        batch.reads.setdefault(where, []).append((position, key))
                    case None:
                        raise InvalidRequest(
                            Reason.BATCH_OPERATION_EMPTY, f"operation {position} of the batch is empty"
                        )
                    case kind:
                        mutation: MutationRequest = getattr(operation, kind)
                        batch_command = batch.command_for(partition_of(mutation.key, partitions), mutation, shared_id)
                        if getattr(mutation, "return_previous", False):
                            raise previous_not_allowed()
                        encoded = operation_of(mutation, self._limits)
                        check_enabled(encoded, topology.feature_level)
                        batch_command.add(position, encoded)
            except RingholdError as error:
                batch.fail((position,), error)

    async def _read_in_waves(self, batch: "BatchInProgress", deadline: float) -> None:
        async with asyncio.TaskGroup() as tasks:
            wave: list[asyncio.Task[None]] = []
            for where, items in batch.reads.items():
                if len(wave) == READS_PER_WAVE:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(WAVE_S_MAX):
                            await asyncio.shield(asyncio.gather(*wave, return_exceptions=True))
                    wave = []
                wave.append(tasks.create_task(self._read_for_batch(*where, items, batch, deadline)))

    async def _read_for_batch(
        self, partition: int, stale: bool, items: list[tuple[int, bytes]], batch: "BatchInProgress", deadline: float
    ) -> None:
        """Read the keys of a batch in one partition, while the response has room (P12).

        Partitions are read concurrently, each up to its share of the room. Those that need more then take turns. The
        first record that does not fit ends all reading.
        """
        share = batch.bytes_max * READ_OVERCOMMIT // min(len(batch.reads), READS_PER_WAVE)
        if unread := await self._read_within(share, partition, stale, items, batch, deadline):
            async with batch.large_read:
                unread = await self._read_within(batch.bytes_max, partition, stale, unread, batch, deadline)
                batch.is_full |= bool(unread)
            batch.fail((position for position, _ in unread), batch.no_room())

    async def _read_within(
        self,
        bytes_max: int,
        partition: int,
        stale: bool,
        items: list[tuple[int, bytes]],
        batch: "BatchInProgress",
        deadline: float,
    ) -> list[tuple[int, bytes]]:
        """Fill the results of the first items, whose records fit into `bytes_max`. Returns the others."""
        if batch.is_full:
            return items
        try:
            read = self._read_stale if stale else self._read_newest
            bytes_max = max(1, min(bytes_max, batch.bytes_max - batch.response_bytes))
            header, rows = await read(partition, [key for _, key in items], deadline, bytes_max)
            rows = batch.reserve(rows)
        except RingholdError as error:
            if len(items) > 1 and isinstance(error, DataLoss) and "records" in error.details:
                middle = len(items) // 2  # a lost record must not fail the reads of the others
                unread = await self._read_within(bytes_max, partition, stale, items[:middle], batch, deadline)
                return unread + await self._read_within(bytes_max, partition, stale, items[middle:], batch, deadline)
            batch.fail((position for position, _ in items), error)
            return []
        for (position, _), row in zip(items, rows, strict=False):
            if batch.read_in_slice == OPERATIONS_PER_SLICE:
                await next_slice()
                batch.read_in_slice = 0
            batch.read_in_slice += 1
            try:
                batch.results[position].get.CopyFrom(get_response(row, header))
            except RingholdError as error:
                batch.fail((position,), error)
        return items[len(rows) :]

    async def _read_newest(
        self, partition: int, keys: Sequence[bytes], deadline: float, bytes_max: int = 0
    ) -> RowsRead:
        topology = self._topology()
        answer = await self._router.read(group_of_partition(partition), keys, deadline, bytes_max)
        return header_of(partition, topology, answer.log_time_ms), answer.rows

    async def _read_stale(self, partition: int, keys: Sequence[bytes], deadline: float, bytes_max: int = 0) -> RowsRead:
        topology = self._topology()
        answer = await self._router.read_stale(group_of_partition(partition), keys, deadline, bytes_max)
        return stale_header_of(partition, topology, answer.behind_ms), answer.rows

    async def _run_in_order(
        self, in_order: Sequence["BatchCommand"], batch: "BatchInProgress", deadline: float
    ) -> None:
        """Run the commands of one partition, some of which change the same keys."""
        topology, group = self._topology(), group_of_partition(in_order[0].partition)
        commands = [batch_command.command() for batch_command in in_order]
        outcomes = await self._ordered_commands.run(group, commands, deadline)
        for batch_command, outcome in zip(in_order, outcomes, strict=True):
            fill_results(batch_command, outcome, topology, batch)

    async def _run_at_once(
        self, batch_commands: Sequence["BatchCommand"], batch: "BatchInProgress", deadline: float
    ) -> None:
        """Run commands that are independent of each other."""
        topology = self._topology()
        commands = [
            (group_of_partition(batch_command.partition), batch_command.command()) for batch_command in batch_commands
        ]
        outcomes = await self._router.propose_many(commands, deadline)
        left_in_slice = 0
        for batch_command, outcome in zip(batch_commands, outcomes, strict=True):
            if left_in_slice <= 0 and batch.is_large:
                await next_slice()
                left_in_slice = OPERATIONS_PER_SLICE
            left_in_slice -= len(batch_command.operations)
            fill_results(batch_command, outcome, topology, batch)

    async def _mutate(
        self, request: MutationRequest, deadline: float, user: Permissions | None
    ) -> tuple[OperationResult, kv_pb2.Header]:
        """Check and execute a mutation. Returns its result and the header of the response."""
        request_id = request.request_id or self._rng.randbytes(REQUEST_ID_BYTES)
        topology = self._topology()
        owner = owner_at(topology.feature_level, user)
        command = Command(request_id, request.anchor, operation_of(request, self._limits), 1, owner=owner)
        check_enabled(command.operations, topology.feature_level)
        partition = partition_of(request.key, topology.partitions)
        applied = await self._router.propose(group_of_partition(partition), command, deadline)
        result = applied_outcome(applied, changes=1).results[0]
        if result.refusal:
            raise refusal_of(result, applied.log_time_ms)
        return result, header_of(partition, topology, applied.log_time_ms)

    async def _read_and_mutate(
        self, request: MutationRequest, deadline: float, user: Permissions | None
    ) -> tuple[OperationResult, kv_pb2.Header, kv_pb2.Record | None]:
        """As `_mutate`, and also return the record before. It is a transaction, whose outcome keeps that record."""
        steps = [encode_operation(READ, request.key), operation_of(request, self._limits)]
        transaction = encode_transaction(request.key, (), steps, ())
        outcome, header = await self._propose_transaction(request, [request.key], transaction, deadline, user)
        results = outcome.results
        if results and results[-1].refusal:
            raise refusal_of(results[-1], header.log_time_ms)
        previous = None
        try:
            read, result = results
            if read.row is not None:
                fill_record(previous := kv_pb2.Record(), request.key, decode_row(read.row))
        except ValueError as error:
            raise unreadable("the outcome of the command", error) from error
        return result, header, previous

    async def _propose_transaction(
        self,
        request: MutationRequest | kv_pb2.TransactRequest,
        keys: Sequence[bytes],
        transaction: bytes,
        deadline: float,
        user: Permissions | None,
    ) -> tuple[Outcome, kv_pb2.Header]:
        """Execute an encoded transaction on `keys`, with the request_id and the anchor of `request`."""
        topology = self._topology()
        check_enabled(transaction, topology.feature_level)
        partition = only_partition(keys, topology.partitions)
        request_id = request.request_id or self._rng.randbytes(REQUEST_ID_BYTES)
        owner = owner_at(topology.feature_level, user)
        command = Command(request_id, request.anchor, transaction, len(keys), owner=owner)
        applied = await self._router.propose(group_of_partition(partition), command, deadline)
        return applied_outcome(applied, changes=None), header_of(partition, topology, applied.log_time_ms)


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
    positions: list[int] = msgspec.field(default_factory=list)
    operations: list[bytes] = msgspec.field(default_factory=list)

    def add(self, position: int, operation: bytes) -> None:
        """Add the encoded operation for the one at `position` in the batch."""
        self.positions.append(position)
        self.operations.append(operation)

    def command(self) -> Command:
        """The command for the log."""
        operations = b"".join(self.operations)
        return Command(self.request_id, self.anchor, operations, len(self.operations), owner=self.owner)


class BatchInProgress:
    """The operations of a batch, grouped by partition, and their results by position."""

    def __init__(self, *, operations: int, bytes_max: int, owner: bytes | None) -> None:
        self._owner = owner
        self.is_large = operations > OPERATIONS_PER_SLICE
        self.response = kv_pb2.BatchResponse()
        self.results = [self.response.results.add() for _ in range(operations)]
        self.reads: dict[tuple[int, bool], list[tuple[int, bytes]]] = {}
        self.bytes_max = bytes_max
        self.response_bytes = 0
        self.is_full = False
        self.gathering: Gathering | None = None
        self.large_read = asyncio.Lock()
        self.read_in_slice = 0
        self.commands: list[BatchCommand] = []
        self._open: dict[tuple[int, bytes], BatchCommand] = {}

    def command_for(self, partition: int, request: MutationRequest, shared_id: bytes) -> BatchCommand:
        """Return the command that a mutation belongs to. Its anchor is the first one that any of its mutations has.

        A mutation that is rejected counts too: a client that received no response must be able to derive the same ids.
        """
        key = (partition, request.request_id or shared_id)
        batch_command = self._open.get(key)
        counted = batch_command.mutations_counted if batch_command else 0
        if batch_command is None or counted % MUTATIONS_PER_COMMAND_MAX == 0:
            batch_command = self._open[key] = BatchCommand(
                partition, command_id(key[1], counted), request.anchor, counted, self._owner
            )
            self.commands.append(batch_command)
        batch_command.mutations_counted += 1
        batch_command.anchor = batch_command.anchor or request.anchor
        return batch_command

    def independent_and_ordered(self) -> tuple[list[BatchCommand], list[list[BatchCommand]]]:
        """Return the commands that can run at once, and lists of commands that must run in order.

        Commands of one partition are ordered if two of them change the same key: otherwise a retry of the first could
        overtake the second.
        """
        by_partition: dict[int, list[BatchCommand]] = {}
        for batch_command in filter(lambda batch_command: batch_command.positions, self.commands):
            by_partition.setdefault(batch_command.partition, []).append(batch_command)
        independent: list[BatchCommand] = []
        ordered: list[list[BatchCommand]] = []
        for batch_commands in by_partition.values():
            if change_same_key(batch_commands):
                ordered.append(batch_commands)
            else:
                independent += batch_commands
        return independent, ordered

    def reserve(self, rows: Sequence[bytes | None]) -> Sequence[bytes | None]:
        """Reserve room in the response for the first rows that fit, and return them. Raises Overloaded."""
        assert self.gathering is not None
        size, fitting = 0, rows
        for count, row in enumerate(rows):
            if self.response_bytes + size + len(row or b"") > self.bytes_max:
                fitting = rows[:count]
                break
            size += len(row or b"")
        self.gathering.add(size)
        self.response_bytes += size
        self.is_full |= len(fitting) < len(rows)
        return fitting

    def no_room(self) -> InvalidRequest:
        """The error of the reads that were left out. Their size is not known."""
        message = f"the answer to this batch has no room for more records, at most {self.bytes_max} bytes are allowed"
        details = {"size": str(self.bytes_max + 1), "limit": str(self.bytes_max)}
        return InvalidRequest(Reason.ANSWER_TOO_LARGE, message, details)

    def fail(self, positions: Iterable[int], error: RingholdError) -> None:
        encoded = to_operation_error(error)
        for position in positions:
            self.results[position].error.CopyFrom(encoded)


def check_batch(request: kv_pb2.BatchRequest, limits: Limits) -> None:
    """Raises InvalidRequest if the batch as a whole exceeds a limit."""
    limits.check_batch_length(len(request.operations))
    if (size := request.ByteSize()) > limits.batch_bytes_max:
        raise too_large(Reason.BATCH_TOO_LARGE, "the batch", size, limits.batch_bytes_max)
    limits.check_request_id(request.request_id)


def change_same_key(batch_commands: Sequence[BatchCommand]) -> bool:
    """Whether two of the commands change the same key."""
    if len(batch_commands) == 1:
        return False
    seen: set[bytes] = set()
    for batch_command in batch_commands:
        keys = set(map(key_of, batch_command.operations))
        if seen & keys:
            return True
        seen |= keys
    return False


def header_of(partition: int, topology: Topology, log_time_ms: int) -> kv_pb2.Header:
    return kv_pb2.Header(partition=partition, topology_epoch=topology.epoch, log_time_ms=log_time_ms)


def stale_header_of(partition: int, topology: Topology, behind_ms: int | None) -> kv_pb2.Header:
    return kv_pb2.Header(partition=partition, topology_epoch=topology.epoch, stale=True, behind_ms=behind_ms)


def get_response(row: bytes | None, header: kv_pb2.Header) -> kv_pb2.GetResponse:
    """Build the response to a read. Raises KeyNotFound if there is no row, and InDoubt if it can't be read."""
    if row is None:
        raise not_found(header)
    try:
        value, version, create_version, indexes, ttl_ms = decode_row(row)
    except ValueError as error:
        raise unreadable("the record", error) from error
    return kv_pb2.GetResponse(
        value=value,
        version=version,
        create_version=create_version,
        indexes=[kv_pb2.IndexEntry(name=name, value=value) for name, value in indexes] if indexes else None,
        header=header,
        ttl_ms=ttl_ms,
    )


def not_found(header: kv_pb2.Header) -> KeyNotFound:
    """The error has the same information as the header of a response."""
    details = {"partition": str(header.partition)}
    if not header.stale:
        details["log_time_ms"] = str(header.log_time_ms)
        return KeyNotFound(Reason.KEY_NOT_FOUND, "there is no record under this key", details)
    details["stale"] = "true"
    if header.HasField("behind_ms"):
        details["behind_ms"] = str(header.behind_ms)
    return KeyNotFound(Reason.KEY_NOT_FOUND, "the replica that was read has no record under this key", details)


def resolve_response(applied: Applied, header: kv_pb2.Header) -> kv_pb2.ResolveResponse:
    """Build the response of `Resolve`. Raises Overloaded if there was no room to store that the request is aborted."""
    outcome = read_outcome(applied)
    check_answered(applied)
    if outcome.verdict not in REQUEST_OUTCOMES:
        raise unreadable("the outcome of the request", ValueError(f"unexpected verdict {outcome.verdict.name}"))
    results = [mutation_result(each, applied.log_time_ms) for each in outcome.results]
    response = kv_pb2.ResolveResponse(outcome=REQUEST_OUTCOMES[outcome.verdict], results=results, header=header)
    if outcome.succeeded is not None:
        response.succeeded = outcome.succeeded
    return response


def transact_response(outcome: Outcome, executed: Sequence[bytes], header: kv_pb2.Header) -> kv_pb2.TransactResponse:
    """Build the response for the operations of a branch. Raises the error of the one that was refused, if any."""
    results = outcome.results
    if results and results[-1].refusal:
        error, position = refusal_of(results[-1], header.log_time_ms), len(results) - 1
        branch = "then" if outcome.succeeded else "otherwise"
        message = f"the transaction has changed nothing, because of {branch}[{position}]: {error.message}"
        raise error_for(error.reason, message, {**error.details, "branch": branch, "operation": str(position)})
    if outcome.succeeded is None or len(results) != len(executed):
        raise unreadable("the outcome of the transaction", ValueError("it has the results of other operations"))
    response = kv_pb2.TransactResponse(succeeded=outcome.succeeded, header=header)
    for operation, result in zip(executed, results, strict=True):
        if kind_of(operation) != READ:
            fill_result(response.results.add(), operation, result, header)
        elif result.row is None:
            response.results.add(error=to_operation_error(not_found(header)))
        else:
            response.results.add(get=get_response(result.row, header))
    return response


def fill_results(
    batch_command: BatchCommand, applied: Applied | RingholdError, topology: Topology, batch: BatchInProgress
) -> None:
    """Fill the results of the mutations of a command."""
    try:
        if isinstance(applied, RingholdError):
            raise applied
        outcome = applied_outcome(applied, len(batch_command.operations))
    except InDoubt as error:
        for position, operation in zip(batch_command.positions, batch_command.operations, strict=True):
            batch.fail((position,), error.with_key(key_of(operation)))
        return
    except RingholdError as error:
        batch.fail(batch_command.positions, error)
        return
    header = header_of(batch_command.partition, topology, applied.log_time_ms)
    operations = zip(batch_command.positions, batch_command.operations, outcome.results, strict=True)
    for position, operation, result in operations:
        fill_result(batch.results[position], operation, result, header)
