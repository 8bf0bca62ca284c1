"""Computes on the leader what a command needs before it is logged, so that replicas never parse JSON.

The leader *prepares* a command: it derives the entries of declared indexes, marks the writes that exceed a quota, and
computes the results of patches. It logs these *additions* with the command, and with the *stamp*, the version of the
index catalog. Replicas reject an outdated stamp, and the gateway retries (P15).

To compute a patch, the leader *rehearses* it: it runs it in memory, on the row that it expects after its pending
commands. For some time the key is then *followed*: other writes to it are rehearsed too (predictions.py).

proposals.py decides which commands are prepared, and preparations.py when.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, TypeAlias

from xxhash import xxh3_64_digest

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.limits import KIB
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.slicing import Sliced

from ...base.runtime.clock import Clock
from ...state.statemachine import cost
from ...state.statemachine.derivation import additions_to
from ...state.statemachine.encoding import with_derived
from ...state.statemachine.expiry import expiry_time_ms
from ...state.statemachine.operations import (
    ENTRIES,
    PRECISE_CONFLICTS,
    PREDECESSOR,
    SET,
    Addition,
    Command,
    Operation,
    ParsedCommand,
    compares_ranges,
    is_transaction,
    with_addition,
    wrap_command,
)
from ...state.statemachine.quotas import FullQuotas
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.rehearsal import PatchingRehearsal, Rehearsal
from ...state.storage.checksums import Damaged
from .pending import Applied, CommandAdmission, CommandId, only_copy_damaged
from .predictions import Predictions
from .preparations import Steps
from .replicas import ReplicaSet

FORESEEN_BYTES_MAX = 16 * KIB
"""The leader looks up the unique entries of a command without a pause, so a larger one gets its verdict by the log."""


SMALL_ADDITION_BYTES_MAX = 512
"""Merging a smaller addition into its operation is too little work to count toward a pause."""

ProposePrepared: TypeAlias = Callable[
    [int, ParsedCommand, bytes, Sequence[Operation], CommandId, bytes | None], asyncio.Future[Applied]
]
"""Takes the group, the command, its bytes for the log, its completed operations, its id, and the claims it needs."""


class Rehearsed(NamedTuple):
    """The result of rehearsing a command. `patch_results` are the additions that its patches need.

    `followed` are its operations on followed keys, with their additions: all of them, if it has patches.
    """

    patch_results: list[Addition]
    followed: Sequence[Operation]
    rehearsal: Rehearsal


class Preparer:
    """Computes the additions of commands, and passes each command on to `propose`."""

    def __init__(
        self,
        *,
        clock: Clock,
        replica_set: ReplicaSet,
        admission: CommandAdmission,
        predictions: Predictions,
        value_bytes_max: int,
        propose: ProposePrepared,
    ) -> None:
        self._clock = clock
        self._replicas = replica_set.replicas
        self._replica_set = replica_set
        self._admission = admission
        self._predictions = predictions
        self._value_bytes_max = value_bytes_max
        self._propose = propose
        self.full_quotas: FullQuotas | None = None
        """None while no quota is used up. admin/quota_sums.py keeps it current."""

    def prepare(
        self,
        group: int,
        machine: RecordStateMachine,
        command: ParsedCommand,
        encoded: bytes,
        after: Command | ParsedCommand | None,
        *,
        needs_rehearsal: bool,
    ) -> Steps:
        """Compute the additions of a command, and propose it with them.

        This is a generator, which yields whenever it has done some work, so that preparations.py can pause it.
        `encoded` is the command as its gateway sent it, and `after` the command before it in an ordered batch.
        """
        # A retry is recognized by what was sent. If it were computed again, it would build on its own pending result.
        stamp = machine.state.catalog_stamp
        command_id = (group, xxh3_64_digest(encoded, stamp))
        if (repeated := self._admission.repeat(command_id)) is not None:
            return repeated
        if command.has_patches and self._predictions.is_full(group):
            raise Overloaded(Reason.OVERLOADED, "too many patches wait for their commit", {"retry_after_ms": "50"})

        deriver: Deriver | None = None
        additions: list[Addition] = []
        rehearsed: Rehearsed | None = None
        needed_claims: bytes | None = None
        try:
            # 1. Index entries: derive those of the declared indexes from each value.
            if stamp:
                deriver, declared = machine.indexes.derivation(self._replica_set.engine)
                dropped = machine.indexes.outline(self._replica_set.engine).dropped_names
                additions = yield from additions_to(command.operations, deriver, declared, dropped)
            operations: Sequence[Operation] = yield from with_additions(command.operations, additions)

            # 2. Quotas: replace each write that would exceed one by its refusal.
            if self.full_quotas is not None:
                read = self._expected_rows(group, machine)
                operations, additions = yield from self.full_quotas.refuse(operations, additions, read)
            size = len(encoded) + sum([len(added) for _, _, added in additions])

            # 3. Patches: compute their results, or note what this command leaves for the next patch.
            if needs_rehearsal:
                rehearsed = yield from self._rehearse(group, machine, command, operations, deriver, size)
                additions = sorted(additions + rehearsed.patch_results)
                operations = rehearsed.followed if command.has_patches else operations

            # 4. Claims: a new value in a unique index needs a transaction. Saying so now saves the gateway a commit.
            if additions and not needs_rehearsal and size <= FORESEEN_BYTES_MAX:
                needed_claims = machine.foresee_claims(command, operations, self._replica_set.engine)
        except Damaged as error:
            raise begin_repair(self._replica_set, group, error) from error

        if after is not None or is_transaction(command.operations):
            additions += self._command_level_additions(command, after)
        logged = wrap_command(encoded, stamp, additions) if additions or stamp else encoded
        outcome = self._propose(group, command, logged, operations, command_id, needed_claims)
        if rehearsed is not None:
            is_part = command.step_kind == "prepare"  # it only locks its keys, and changes no record yet
            self._predictions.add(command_id, () if is_part else rehearsed.followed, rehearsed.rehearsal)
            self._admission.observe(command_id, self._predictions.complete)
        return outcome

    def _command_level_additions(self, command: ParsedCommand, after: Command | ParsedCommand | None) -> list[Addition]:
        """The additions that belong to no single operation."""
        additions: list[Addition] = []
        if compares_ranges(command.operations):
            additions.append((command.operation_count, PRECISE_CONFLICTS, b""))
        if after is not None:
            named = Command(after.request_id, after.anchor_ms, owner=after.owner)
            additions.append((command.operation_count, PREDECESSOR, named.encode()))
        return additions

    def _expected_rows(self, group: int, machine: RecordStateMachine) -> Callable[[bytes], bytes]:
        """A function that reads a key's row as it is expected to be after the pending commands."""
        log_time_ms = self._replicas[group].log_time_ms(self._clock.now())
        return partial(self._predictions.row, group, expiry_time_ms(machine.state, log_time_ms), machine.parts.locks)

    def _rehearse(
        self,
        group: int,
        machine: RecordStateMachine,
        command: ParsedCommand,
        operations: Sequence[Operation],
        deriver: Deriver | None,
        size: int,
    ) -> Sliced[Rehearsed]:
        """Run a command in memory, on the rows that are expected after the pending commands. Raises Damaged.

        `operations` are those of the command with their derived entries, and `size` is its size with these.
        """
        predictions, revision = self._predictions, machine.state.revision
        read = self._expected_rows(group, machine)
        yield from predictions.renew(group, read, revision)
        if not command.has_patches:
            followed = predictions.followed_among(group, operations)
            rehearsal = Rehearsal(read=read, revision=revision, step=command.step)
            yield from rehearsal.run(followed)
            return Rehearsed([], followed, rehearsal)
        predictions.follow(group, operations)
        outline = machine.indexes.outline(self._replica_set.engine) if deriver else None
        patching = PatchingRehearsal(
            read=read,
            revision=revision,
            deriver=deriver,
            value_bytes_max=self._value_bytes_max,
            logged_bytes=size,
            full_quotas=self.full_quotas,
            step=command.step,
            ready_indexes=lambda key: outline.ready_on(key) if outline else (),
        )
        results = yield from patching.compute(operations, outline.unique_names_by_prefix if outline else None)
        with_results = yield from with_additions(operations, results)
        return Rehearsed(results, with_results, patching)


def with_additions(operations: Sequence[Operation], additions: Sequence[Addition]) -> Sliced[list[Operation]]:
    """The operations as replicas will apply them, with their additions merged in."""
    completed = list(operations)
    for position, kind, added in additions:
        operation_kind, key, content = completed[position]
        if kind == ENTRIES and operation_kind == SET:  # saves validating what this node has just derived
            completed[position] = SET, key, with_derived(content, added)
        else:
            completed[position] = with_addition(completed[position], kind, added)
        if len(added) > SMALL_ADDITION_BYTES_MAX:
            yield cost.parsing_work(added)
    return completed


def begin_repair(replica_set: ReplicaSet, group: int, error: Damaged) -> Exception:
    """Begin the repair of a damaged replica if there is another copy. Returns the error for the command."""
    if replica_set.rebuild_from_peers(group, str(error)):
        return replica_set.not_leader(group)
    return only_copy_damaged(group, error)
