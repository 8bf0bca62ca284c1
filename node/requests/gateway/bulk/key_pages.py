"""Changes the records whose keys are in a page token, each only if it still matches, for deletes and patches by query.

The token determines the commands completely. So a repeated page finds their outcomes (P3), and has the same results.
If a command is too much work, the leader refuses it, and the gateway changes each of its records separately.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Annotated, NamedTuple, Self, TypeAlias

import msgspec

from ringhold.api.errors import DataLoss, InvalidRequest, ReadOnly, Reason, RingholdError, error_for
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.core.language.filters.parsing import Filter
from ringhold.core.wire import page_token
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX, REQUEST_ID_BYTES, command_id
from ringhold.core.wire.positions import Natural
from ringhold.node.cluster.replication.pending import Applied
from ringhold.node.state.reading.queries import FILTERS_MAX
from ringhold.node.state.statemachine.encoding import NOT_INDEXABLE, PATCHES_TOO_LARGE, OperationResult
from ringhold.node.state.statemachine.entry_conditions import encode_conditions
from ringhold.node.state.statemachine.operations import (
    DELETE_FILTERED,
    DELETE_MATCHING,
    PATCH_KINDS,
    Command,
    encode_operation,
)
from ringhold.node.state.statemachine.patches import encode_filtered
from ringhold.node.state.statemachine.query_spec import Edges, PageLimits
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...query.execution.key_walk import WalkPosition
from ...query.execution.pipeline import Pipeline
from ...query.execution.pipeline_types import QueryContext
from ...query.planning.planner import Planner
from ...query.planning.plans import Reading
from ...router.outcomes import applied_outcome
from ..submitter import Submitter

KEYS_PER_PAGE_MAX = 256
TOKEN_KEY_BYTES_MAX = 24 * KIB
"""A token must fit into a URL."""


REFUSALS_OF_COMMANDS = (PATCHES_TOO_LARGE, NOT_INDEXABLE)
"""Refusals that the other records of a command may have caused. A record that gets one is retried alone."""

AnchoredKeys: TypeAlias = Annotated[
    list[tuple[Annotated[int, msgspec.Meta(ge=1, le=2**62)], bytes]], msgspec.Meta(max_length=KEYS_PER_PAGE_MAX)
]
"""An alias, because Python 3.14 evaluates annotations at first use, when a test may have lowered the limit."""


class WrappedWalk(msgspec.Struct, array_like=True, frozen=True):
    """A walk's position in a token of DeleteMatches. `prefix` and `last_key` are unused.

    At the start of a walk, gateways of 0.12.0 omit `walk`, which `done` and `span` then describe.
    """

    done: Natural
    span: Annotated[int, msgspec.Meta(ge=1)]
    prefix: Natural = 0
    last_key: bytes = b""
    walk: WalkPosition | None = None


class PendingKeys(msgspec.Struct, array_like=True):
    """What the next call changes: pairs of an anchor and a key. All tokens have this struct.

    Only the tokens that consist of nothing else use the further fields. DeleteRange keeps its position in `following`,
    and DeleteMatches in `walk`. `rebuilt_ids` has, for each condition, the id in the stored name of the index that has
    found the keys.
    """

    request_id: Annotated[bytes, msgspec.Meta(max_length=REQUEST_ID_BYTES)]
    keys: AnchoredKeys
    following: bytes
    walk: WrappedWalk | None = None
    rebuilt_ids: Annotated[tuple[Natural, ...], msgspec.Meta(max_length=FILTERS_MAX + 1)] = ()


class Recheck(NamedTuple):
    """The operation that deletes or patches a record only if it matches at that moment."""

    kind: int
    operand: bytes

    @classmethod
    def of(cls, conditions: Sequence[Edges], wanted: Filter | None) -> "Recheck":
        """Build the delete for the records that meet index conditions and a filter.

        The leader tests the filter on the current value. Requiring the version that was found would never delete a
        record that changes all the time.
        """
        encoded = encode_conditions(conditions)
        return (
            cls(DELETE_MATCHING, encoded) if wanted is None else cls(DELETE_FILTERED, encode_filtered(wanted, encoded))
        )

    @property
    def fitting_keys(self) -> int:
        """The most keys in a page: each key's operation carries the operand, and all must fit into one frame."""
        return max(1, MIB // len(self.operand))

    def page_limits(self, limits: Limits) -> PageLimits:
        """The limits of the query that finds the keys of a token."""
        keys_max = min(KEYS_PER_PAGE_MAX, limits.page_items_max, self.fitting_keys)
        return PageLimits(keys_max, TOKEN_KEY_BYTES_MAX, limits.page_examined_max)


class KeysCommand(NamedTuple):
    """The keys that one command of a page changes."""

    group: int
    request_id: bytes
    anchor_ms: int
    keys: Sequence[bytes]


def commands_of(position: PendingKeys, topology: Topology) -> list[KeysCommand]:
    by_group: dict[tuple[int, int], list[bytes]] = {}
    for anchor_ms, key in position.keys:
        by_group.setdefault((group_of_partition(partition_of(key, topology.partitions)), anchor_ms), []).append(key)
    commands: list[KeysCommand] = []
    for (group, anchor_ms), keys in by_group.items():
        for first in range(0, len(keys), MUTATIONS_PER_COMMAND_MAX):
            chunk = keys[first : first + MUTATIONS_PER_COMMAND_MAX]
            commands.append(KeysCommand(group, command_id(position.request_id, first), anchor_ms, chunk))
    return commands


class KeyPages:
    """What the bulk changes of a gateway share. It anchors the keys of tokens, and runs the commands for them."""

    def __init__(self, *, pipeline: Pipeline, planner: Planner, submitter: Submitter, rng: random.Random) -> None:
        self.pipeline = pipeline
        self.planner = planner
        self.limits = pipeline.scatter_gather.limits
        self._submitter = submitter
        self._rng = rng

    def serving[Request, Response](
        self, answer: Callable[[Self, Request, QueryContext], Awaitable[Response]]
    ) -> Callable[[Request, Topology, float, Permissions | None], Awaitable[Response]]:
        """Give the function that answers a bulk change the arguments of the gateway's other services."""
        return lambda request, topology, deadline, user: answer(
            self, request, QueryContext(topology, deadline, user, Reading())
        )

    def new_request_id(self) -> bytes:
        return self._rng.randbytes(REQUEST_ID_BYTES)

    async def anchor_of(self, group: int, deadline: float) -> int:
        """An anchor for a new command: the current log time of its partition."""
        return max(1, (await self._submitter.router.read(group, (), deadline)).log_time_ms)  # 0 would mean none

    async def anchored(self, found: list[bytes], topology: Topology, deadline: float) -> list[tuple[int, bytes]]:
        """Pair each distinct key with an anchor."""
        keys = {key: group_of_partition(partition_of(key, topology.partitions)) for key in found}
        groups = sorted(set(keys.values()))
        anchors_ms = await asyncio.gather(*(self.anchor_of(group, deadline) for group in groups))
        anchors = dict(zip(groups, anchors_ms, strict=True))
        return [(anchors[group], key) for key, group in keys.items()]

    async def results(
        self, position: PendingKeys, recheck: Recheck, context: QueryContext
    ) -> list[tuple[bytes, OperationResult]]:
        """Run the commands of a page, and return each key with its result. Raises as `submit`."""
        if len(position.keys) > recheck.fitting_keys:  # anybody can make a token (P11)
            raise page_token.invalid_token("the page token has more keys than a page of this query")
        commands = commands_of(position, context.topology)
        run = partial(self._run, recheck=recheck, owner=owner_of(context.user), deadline=context.deadline)
        final: list[tuple[bytes, OperationResult]] = []
        singles: list[KeysCommand] = []
        for command, results in zip(commands, await run(commands), strict=True):
            for place, (key, result) in enumerate(zip(command.keys, results, strict=True)):
                if result.refusal in REFUSALS_OF_COMMANDS:
                    singles.append(command._replace(request_id=b"%b#%d" % (command.request_id, place), keys=[key]))
                else:
                    final.append((key, result))
        # The refusal is stored, so a repeated page gets here too.
        for command in singles:
            ((result,),) = await run([command])
            final.append((command.keys[0], result))
        return final

    async def _run(
        self, commands: Sequence[KeysCommand], *, recheck: Recheck, owner: bytes | None, deadline: float
    ) -> list[Sequence[OperationResult]]:
        proposed: list[tuple[int, Command]] = []
        has_patches = recheck.kind in PATCH_KINDS
        for group, request_id, anchor_ms, keys in commands:
            operations = b"".join([encode_operation(recheck.kind, key, recheck.operand) for key in keys])
            command = Command(request_id, anchor_ms, operations, len(keys), owner=owner, has_patches=has_patches)
            proposed.append((group, command))
        answers = await self.submit(proposed, deadline)
        with failures_as_incomplete():
            return [
                applied_outcome(applied, changes=len(command.keys)).results
                for command, applied in zip(commands, answers, strict=True)
            ]

    async def submit(self, commands: Sequence[tuple[int, Command]], deadline: float) -> list[Applied]:
        """Run commands concurrently. Raises InvalidRequest, DataLoss, and Incomplete if the page should be repeated."""
        answers = []
        with failures_as_incomplete():
            for applied in await self._submitter.submit_many(commands, deadline):
                if isinstance(applied, RingholdError):
                    raise applied
                answers.append(applied)
        return answers


@contextmanager
def failures_as_incomplete() -> Iterator[None]:
    """Tell the caller to repeat the page, after a failure that this can help with."""
    try:
        yield
    except InvalidRequest, DataLoss:
        raise
    except ReadOnly as error:  # the refusal is stored, so repeating the page would not help
        message = f"{error.message}. If it froze during this call, some records are changed"
        raise ReadOnly(error.reason, message) from error
    except RingholdError as error:  # its class may say that nothing was applied, which holds for one partition only
        message = f"the page may be applied in part ({error.reason}); repeat it with the same token"
        raise error_for(Reason.INCOMPLETE, message, {"missing": error.details.get("partition", "")}) from error
