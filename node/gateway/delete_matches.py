"""Answers DeleteMatches: each call deletes the keys in its token if they still match, and finds those of the next one.

As in delete_range.py, the token determines the commands completely. So a repeated page finds their outcomes (P3), and
reports the same number.

The pages follow the order of the index, and a write can move the only matching entry of a record behind the position.
So a deletion that has taken several reads ends with a sweep (queries/sweep.py). If a rebuild replaces an index of
the query, the deletion begins again in the new index, where it finds only what is left.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain, repeat
from typing import Annotated, NamedTuple

import msgspec
from msgspec.structs import replace

from ...api._internal.access_rules import Permissions, Right
from ...api._internal.filters.parsing import Filter
from ...api._internal.indexes.selections import SELECTION_LEVEL, selects_whole_index
from ...api._internal.wire import page_token
from ...api._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX, REQUEST_ID_BYTES, command_id
from ...api.errors import DataLoss, InvalidRequest, Reason, RingholdError, error_for
from ...api.limits import KIB, MIB, Limits
from ...api.proto.ringhold.v1 import kv_pb2
from ...ring.hashing import partition_of
from ...ring.topology import Topology, group_of_partition
from ..statemachine.encoding import OperationResult
from ..statemachine.entry_conditions import encode_conditions
from ..statemachine.levels import not_enabled, owner_at
from ..statemachine.operations import DELETE_FILTERED, DELETE_MATCHING, Command, encode_operation
from ..statemachine.patches import encode_filtered
from ..statemachine.queries import FILTERS_MAX, Edges, QuerySpec
from ..statemachine.stored_names import rebuilt_id_in, with_rebuilt_id
from ..storage.keyspace import AFTER_END, END
from .mutations import refusal_of
from .outcomes import applied_outcome
from .queries.coverage import Coverage
from .queries.index_query import index_page
from .queries.plans import NOTHING, Plan, Planner
from .queries.selections import invalid
from .queries.sweep import Sweep, SweepPosition, common_prefixes, selected_entries

KEYS_PER_PAGE_MAX = 256
TOKEN_KEY_BYTES_MAX = 24 * KIB
"""A token must fit into a URL."""


class PendingKeys(msgspec.Struct, array_like=True):
    """The content of a page token: the keys to delete, each after its anchor, and the token of the next matches.

    After the last of these pages, `sweep` says how the deletion goes on. `rebuilt_ids` has, for each condition, the id
    in the stored name of the index that has found the keys. Tokens of release 0.2.0 lack both.
    """

    request_id: Annotated[bytes, msgspec.Meta(max_length=REQUEST_ID_BYTES)]
    keys: Annotated[
        list[tuple[Annotated[int, msgspec.Meta(ge=1, le=2**62)], bytes]], msgspec.Meta(max_length=KEYS_PER_PAGE_MAX)
    ]
    following: bytes
    sweep: SweepPosition | None = None
    rebuilt_ids: Annotated[
        tuple[Annotated[int, msgspec.Meta(ge=0)], ...], msgspec.Meta(max_length=FILTERS_MAX + 1)
    ] = ()

    def token(self, checksum: bytes) -> bytes:
        return page_token.encode(msgspec.msgpack.encode(self), checksum)


class Recheck(NamedTuple):
    """The operation that deletes a record only if it matches at that moment."""

    kind: int
    operand: bytes

    @classmethod
    def of(cls, conditions: Sequence[Edges], wanted: Filter | None) -> "Recheck":
        """A leader tests a filter on the value that it expects, as it computes a patch. So a record that is changed all
        the time is deleted, which it would never be if the token had the version that was found."""
        encoded = encode_conditions(conditions)
        return (
            cls(DELETE_MATCHING, encoded) if wanted is None else cls(DELETE_FILTERED, encode_filtered(wanted, encoded))
        )

    @property
    def fitting_keys(self) -> int:
        """The operation of each key carries the operand, and the commands of a page must fit into a frame."""
        return max(1, MIB // len(self.operand))

    def keys_per_page(self, limits: Limits) -> int:
        return min(KEYS_PER_PAGE_MAX, limits.page_items_max, self.fitting_keys)


class KeysCommand(NamedTuple):
    """The keys that one command of a page deletes."""

    group: int
    request_id: bytes
    anchor_ms: int
    keys: Sequence[bytes]


def affected_prefixes(user: Permissions | None, key_prefix: bytes) -> tuple[bytes, ...]:
    """The prefixes of the keys under `key_prefix` that the user may read."""
    return common_prefixes((b"",) if user is None else user.prefixes[Right.READ], key_prefix)


def is_one_value(spec: QuerySpec) -> bool:
    """Whether all matches have the same index value. Then they are in the order of their keys, and none can move."""
    start, end = spec.bounds
    return start.endswith(END) and end == start.removesuffix(END) + AFTER_END


def found_by(position: PendingKeys, spec: QuerySpec) -> list[tuple[bytes, ...]]:
    """The conditions as they were when the token was made, so that a repeated page has the same commands (P3)."""
    return list(map(with_rebuilt_id, spec.where, chain(position.rebuilt_ids, repeat(0))))


def commands_of(position: PendingKeys, topology: Topology) -> list[KeysCommand]:
    by_group: dict[tuple[int, int], list[bytes]] = {}
    for anchor_ms, key in position.keys:
        by_group.setdefault((group_of_partition(partition_of(key, topology.partitions)), anchor_ms), []).append(key)
    commands: list[KeysCommand] = []
    for (group, anchor_ms), keys in by_group.items():
        for first in range(0, len(keys), MUTATIONS_PER_COMMAND_MAX):
            some = keys[first : first + MUTATIONS_PER_COMMAND_MAX]
            commands.append(KeysCommand(group, command_id(position.request_id, first), anchor_ms, some))
    return commands


class KeyDeletes:
    """Makes the `PendingKeys` of a token, and deletes them."""

    def __init__(self, *, coverage: Coverage, rng: random.Random) -> None:
        self._router = coverage.router
        self._limits = coverage.limits
        self._rng = rng

    def new_request_id(self) -> bytes:
        return self._rng.randbytes(REQUEST_ID_BYTES)

    async def anchored(self, found: list[bytes], topology: Topology, deadline: float) -> list[tuple[int, bytes]]:
        """Each key once, anchored at the present log time of its partition."""
        keys = {key: group_of_partition(partition_of(key, topology.partitions)) for key in found}
        groups = sorted(set(keys.values()))
        reads = await asyncio.gather(*(self._router.read(group, (), deadline) for group in groups))
        anchors = {group: max(1, read.log_time_ms) for group, read in zip(groups, reads, strict=True)}
        return [(anchors[group], key) for key, group in keys.items()]

    def decode(self, token: bytes, checksum: bytes, may_delete: Callable[[bytes], bool]) -> PendingKeys:
        """Raises InvalidRequest."""
        try:
            position = msgspec.msgpack.decode(page_token.decode_position(token, checksum), type=PendingKeys)
        except (msgspec.DecodeError, RecursionError) as error:
            raise page_token.invalid_token("the page token is damaged") from error
        for _, key in position.keys:
            if not may_delete(key) or not 0 < len(key) <= self._limits.key_bytes_max:
                raise page_token.invalid_token("the page token has keys that this request may not delete")
        return position

    async def delete(
        self, position: PendingKeys, recheck: Recheck, topology: Topology, deadline: float, user: Permissions | None
    ) -> int:
        """Run the commands of a page, and return the number of deleted records."""
        if len(position.keys) > recheck.fitting_keys:  # anybody can make a token (P11)
            raise page_token.invalid_token("the page token has more keys than a page of this query")
        commands = commands_of(position, topology)
        run = partial(self._run, recheck=recheck, owner=owner_at(topology.feature_level, user), deadline=deadline)
        count = 0
        refused: list[KeysCommand] = []
        for command, results in zip(commands, await run(commands), strict=True):
            for place, (key, result) in enumerate(zip(command.keys, results, strict=False)):
                if result.refusal:
                    refused.append(command._replace(request_id=b"%b#%d" % (command.request_id, place), keys=[key]))
                else:
                    count += result.version > 0
        # Their records were too much work for one command. The refusal is stored, so a repeated page gets here too.
        for command in refused:
            for result in (await run([command]))[0]:
                if result.refusal:
                    raise refusal_of(result, 0, user)
                count += result.version > 0
        return count

    async def _run(
        self, commands: Sequence[KeysCommand], *, recheck: Recheck, owner: bytes | None, deadline: float
    ) -> list[Sequence[OperationResult]]:
        proposed: list[tuple[int, Command]] = []
        has_patches = recheck.kind == DELETE_FILTERED
        for group, request_id, anchor_ms, keys in commands:
            operations = b"".join([encode_operation(recheck.kind, key, recheck.operand) for key in keys])
            command = Command(request_id, anchor_ms, operations, len(keys), owner=owner, has_patches=has_patches)
            proposed.append((group, command))
        results: list[Sequence[OperationResult]] = []
        try:
            for applied in await self._router.propose_many(proposed, deadline):
                if isinstance(applied, RingholdError):
                    raise applied
                results.append(applied_outcome(applied, changes=None).results)
        except (InvalidRequest, DataLoss):
            raise
        except RingholdError as error:  # its class may say that nothing was applied, which holds for one partition only
            message = f"the page may be deleted in part ({error.reason}); repeat it with the same token"
            raise error_for(Reason.INCOMPLETE, message, {"missing": error.details.get("partition", "")}) from error
        return results


class MatchDeletes:
    """Deletes the records that index queries find."""

    def __init__(self, *, coverage: Coverage, planner: Planner, deletes: KeyDeletes) -> None:
        self._coverage = coverage
        self._planner = planner
        self._deletes = deletes

    async def delete_page(
        self, request: kv_pb2.DeleteMatchesRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> kv_pb2.DeleteMatchesResponse:
        """Raises as an index query. Raises Incomplete if the same request should be repeated."""
        if topology.feature_level < SELECTION_LEVEL:
            raise not_enabled(SELECTION_LEVEL, topology.feature_level)
        if selects_whole_index(request.query) != request.whole_index:  # often from a variable that was not set
            raise invalid("give either a value, a prefix or a range that is not empty, or whole_index")
        if request.key_prefix:
            self._coverage.limits.check_key(request.key_prefix)
        query = kv_pb2.GetByIndexRequest()
        query.CopyFrom(request.query)
        for option in ("descending", "page_token", "with_records", "allow_partial", "consistency", "explain"):
            query.ClearField(option)
        query.start_at = b""
        query.stored_format = query.shares = 0
        answer = partial(self._page, request, query, topology, deadline, user)
        return await self._planner.run(query, topology, deadline, answer, user)

    async def _page(
        self,
        request: kv_pb2.DeleteMatchesRequest,
        query: kv_pb2.GetByIndexRequest,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        plan: Plan,
    ) -> kv_pb2.DeleteMatchesResponse:
        spec, limits, prefixes = plan.spec, self._coverage.limits, affected_prefixes(user, request.key_prefix)
        spec = replace(spec, where=[*spec.where, selected_entries(spec)], once=True, limit=limits.page_examined_max)
        reader = Permissions("", {Right.READ: prefixes})
        find = partial(index_page, self._coverage, query, topology, deadline, reader)
        if request.dry_run:
            query.page_token, query.limit = request.page_token, limits.page_items_max
            page = await find(plan._replace(spec=spec))
            return kv_pb2.DeleteMatchesResponse(count=len(page.matches), next_page_token=page.next_page_token)
        checksum = page_token.query_checksum(
            plan.index_name, "delete", *plan.identity(), [request.key_prefix], descending=False
        )
        position = PendingKeys(b"", [], b"")
        if request.page_token:
            position = self._deletes.decode(request.page_token, checksum, lambda key: key.startswith(prefixes))
        count = await self._delete_pending(position, plan._replace(spec=spec), topology, deadline, user)
        rebuilt_ids = tuple(map(rebuilt_id_in, spec.where))
        is_first = not request.page_token or found_by(position, spec) != list(spec.where)
        if is_first:
            position = PendingKeys(b"", [], b"")
        # Every entry of a record must find it: one that is its first by now may lie behind the position.
        every_entry = replace(spec, where=plan.spec.where, once=False, bytes_max=TOKEN_KEY_BYTES_MAX)
        limit = Recheck.of(spec.where, spec.filter).keys_per_page(limits)
        keys: list[bytes] = []
        following, sweep = b"", position.sweep
        if position.following or is_first:
            query.page_token, query.limit = position.following, limit
            page = await find(plan._replace(spec=every_entry), identity=plan._replace(spec=spec).identity())
            keys, following = [match.key for match in page.matches], page.next_page_token
            # A page that skips the entries of other keys can consist of several reads.
            is_one_read = not position.following and b"" in prefixes
            sweep = None if following or is_one_read or is_one_value(spec) else SweepPosition(0, len(plan.groups))
        if sweep is not None and not keys:
            swept = plan._replace(spec=replace(every_entry, limit=limit, examined_max=limits.page_examined_max))
            sweeping = Sweep(coverage=self._coverage, plan=swept, prefixes=prefixes, deadline=deadline)
            keys, sweep = await sweeping.next_keys(sweep)
        if not keys and not following and sweep is None:
            return kv_pb2.DeleteMatchesResponse(count=count)
        anchored = await self._deletes.anchored(keys, topology, deadline)
        pending = PendingKeys(self._deletes.new_request_id(), anchored, following, sweep, rebuilt_ids)
        return kv_pb2.DeleteMatchesResponse(count=count, next_page_token=pending.token(checksum))

    async def _delete_pending(
        self, position: PendingKeys, plan: Plan, topology: Topology, deadline: float, user: Permissions | None
    ) -> int:
        """Delete those keys of a token that still match, and return their number. Raises CatalogDiffers."""
        if not position.keys and position.sweep is None:
            return 0
        recheck = Recheck.of(found_by(position, plan.spec), plan.spec.filter)
        # Nothing is deleted or scanned unless the indexes still mean what they did when they found the keys.
        probe = replace(plan.spec, bounds=NOTHING, ranges=(), limit=1)
        await self._coverage.gather(plan.groups[:1], probe, kv_pb2.GetByIndexRequest(), deadline)
        count = await self._deletes.delete(position, recheck, topology, deadline, user) if position.keys else 0
        if plan.declared and count < len(position.keys):
            # A record may have lost its entry only because its partition has switched to a successor.
            groups = {group_of_partition(partition_of(key, topology.partitions)) for _, key in position.keys}
            await self._coverage.gather(sorted(groups), probe, kv_pb2.GetByIndexRequest(), deadline)
        return count
