"""Divides a request among partitions for a two-phase commit, and combines what these partitions report.

A transaction has three lists of operations: its comparisons (`when`), and the *branches* `then` and `otherwise`, of
which the comparisons choose one. `plan_transaction` gives each partition its operations as a small transaction of its
own, and returns them in a `CommitPlan`. The coordinator then makes *attempts* with that plan (coordinator.py).

In an attempt, each partition but the home prepares a part, and *reports* whether its comparisons hold and whether it
would refuse a branch. `add_report` merges these reports into the step with which the home decides.

A command of one partition also gets a plan if it must claim values of a unique index (`plan_command`). Its parts then
lock the claims. See docs/internals/transactions.md.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

import msgspec
from xxhash import xxh3_64_digest

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Branch, PartName, Report, TransactionStep, UniqueEntry
from ringhold.core.wire.commands import NO_ANCHOR
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import group_of_partition

from ...state.statemachine.branches import OUTDATED, READ_BYTES_MAX
from ...state.statemachine.encoding import READS_TOO_LARGE, encode_effect
from ...state.statemachine.operations import (
    CHECK,
    CHECK_RANGES,
    CONDITIONAL,
    GUARD,
    PATCH_KINDS,
    READING_KINDS,
    Command,
    Condition,
    ConditionKind,
    Operation,
    compares_ranges,
    encode_transaction,
    is_read_only,
    is_transaction,
    key_of,
    parse_operations,
    split_operation,
    split_transaction,
)
from ...state.statemachine.steps import CANDIDATES_MAX, GAINED_MAX, encode_positions
from ...state.statemachine.unique_entries import gain_digest

CONDITIONAL_CHECK = CHECK | CONDITIONAL
"""The kind of operation that compares the version or the existence of a record."""

CONFLICTS_WITHOUT_WAITING = 2
"""After more conflicts, a transaction that compares versions waits for locks too, so it is not overtaken forever."""


class BranchPositions(NamedTuple):
    """Where the operations of one partition stand in each branch of the whole transaction."""

    then: Sequence[int]
    otherwise: Sequence[int]


class PartitionOperations(msgspec.Struct, frozen=True):
    """The operations of a transaction in one partition, `encoded` as a transaction of their own."""

    encoded: bytes
    operation_count: int
    has_patches: bool
    positions: BranchPositions


class ProbedClaim(NamedTuple):
    """The keys that a claim named when an attempt locked it, those whose records had its value, and its new keys."""

    named: Sequence[bytes]
    holders: Sequence[bytes]
    claimed: Sequence[bytes]


@dataclass(slots=True, kw_only=True)
class CommitPlan:
    """What the attempts of one request have in common. A usual transaction needs only the first group of fields."""

    # The request.
    home: int
    command: Command
    """The command that decides. It has the home's operations."""
    keys: Sequence[bytes]
    """The keys of all operations, in any partition."""
    operations_by_group: Mapping[int, PartitionOperations] = field(default_factory=dict)
    """The operations of each partition, including the home. Empty unless the request is a transaction."""
    fingerprint: bytes = b""
    """A hash of the whole transaction, by which the home recognizes a retry (P3)."""
    is_read_only: bool = False
    optimistic_conditions: Sequence[tuple[bytes, Condition]] = ()
    """The conditions of a transaction that compares versions, and does nothing if one fails. Whoever locks such a key
    probably changes its version, so waiting for the lock would only hold up the transactions behind this one."""
    is_ordered_early: bool = False
    """Whether it queries across shards, so that it takes its place in the serial order before it is decided."""

    # What earlier attempts have learned.
    conflicts: int = 0
    locks_in_order: bool = False
    """Whether locks are taken one after the other, waiting for each. At first, all are tried at the same time."""
    last_attempt_s: float = 0.0
    comparisons_fail: bool = False
    """Whether a comparison is known to fail, because a compared record or a queried range has changed."""

    # The claims of unique values (claims.py). An *entry* is an index name with a value.
    wanted_claims: dict[bytes, list[bytes]] = field(default_factory=dict)
    """The entries to claim, each with the keys that may gain it. A transaction learns them from its reports instead."""
    prepares_home: bool = False
    """Whether the home must report like the others, because a transaction gains unique entries, or probably does."""
    predicted_claims: dict[bytes, list[bytes]] = field(default_factory=dict)
    """The entries that a transaction probably gains, each with its key. Only the first attempt uses them."""
    gained_entries: Collection[bytes] = ()
    """The entries that the reports of a transaction's latest attempt have named."""
    probed_keys: dict[bytes, None] = field(default_factory=dict)
    """Records that were locked when an attempt *probed* whether they have an entry. The next one locks them first."""
    suspects: Sequence[tuple[bytes, bytes]] = ()
    """(entry, key) of records that are probed even if the claim of the wanted entry does not name them."""
    claim_keys_max: int = CANDIDATES_MAX
    """A claim that names so many holders gains no suspect."""
    probed_claims: dict[bytes, ProbedClaim] = field(default_factory=dict)
    """What the latest attempt has found for each wanted entry."""

    # The claims that the commands of a batch take together (shared_claims.py).
    claims_for_batch: bool = False
    """Whether this plan takes the claims for those commands, whose attempts hold locks and wait for it."""
    shared_until: float = -inf
    """Until this time an attempt may wait for the others of its batch, and does not count as stuck."""

    @property
    def may_wait(self) -> bool:
        """Whether a step may wait for a lock, if the order of locks allows that."""
        return not self.claims_for_batch and (self.locks_in_order or not self.optimistic_conditions)

    @property
    def has_otherwise(self) -> bool:
        return any(each.positions.otherwise for each in self.operations_by_group.values())

    def commands_for_trial(self) -> Iterator[tuple[int, Command]]:
        """The operations of each partition as a command, to ask whether a full disk would refuse them.

        They lack the request's id, so that they earn its notes no room: a part may be aborted, and free nothing.
        """
        for group, each in self.operations_by_group.items():
            if not self.is_read_only and is_read_only(parse_operations(each.encoded)):
                continue  # by itself it would count as a read, which gets less of the disk than a part of a write
            command = Command(b"", NO_ANCHOR, each.encoded, each.operation_count, owner=self.command.owner)
            command.has_patches = each.has_patches
            yield group, command

    def learn_conflict(self) -> None:
        """Take note that another transaction has one of the keys, or wants it. Later attempts usually wait for it."""
        self.conflicts += 1
        if not self.optimistic_conditions or self.conflicts > CONFLICTS_WITHOUT_WAITING:
            self.locks_in_order = True

    def learn_claims(self, report: Report) -> None:
        """Take note of the home's verdict NEEDS_CLAIMS, so that the next attempt takes the missing claims."""
        if self.prepares_home and compares_ranges(parse_operations(self.command.operations)):
            # All have reported, yet the home has taken another branch. So a range has changed, which no report covers.
            self.comparisons_fail = True
        self.prepares_home = bool(self.operations_by_group)
        self.wanted_claims = {}
        for each in report.then.gained[:]:
            self.wanted_claims.setdefault(each.entry, []).append(each.key)


def plan_transaction(
    request: Command, keys: Sequence[bytes], lists: Sequence[Sequence[bytes]], partitions: int
) -> CommitPlan:
    """Divide a transaction among partitions. The partition of the first key becomes the home.

    `request` is the transaction as one command, and `lists` has its encoded operations: `when`, `then` and `otherwise`.
    """
    divided: dict[int, tuple[dict[int, bytes], ...]] = {}  # for each group, its three lists, each by position
    kinds = set()
    for list_number, operations in enumerate(lists):
        for position, operation in enumerate(operations):
            lists_of_group = divided.setdefault(group_of_key(key_of(operation), partitions), ({}, {}, {}))
            lists_of_group[list_number][position] = operation
            kinds.add(operation[0])  # the first byte is the kind

    home = group_of_key(keys[0], partitions)
    operations_by_group = {}
    for group, (when, then, otherwise) in divided.items():
        own = [*when.values(), *then.values(), *otherwise.values()]
        key = keys[0] if group == home else key_of(own[0])
        operations_by_group[group] = PartitionOperations(
            encoded=encode_transaction(key, when.values(), then.values(), otherwise.values()),
            operation_count=len(own),
            has_patches=request.has_patches and any(operation[0] in PATCH_KINDS for operation in own),
            positions=BranchPositions(then=list(then), otherwise=list(otherwise)),
        )
    assert home in operations_by_group, "the first key belongs to an operation"

    in_home = operations_by_group[home]
    only_reads = kinds <= READING_KINDS
    guard = parse_operations(lists[0][0])[0] if GUARD in kinds else None
    # If a guarded version differs, the transaction is refused. It must not be taken for a comparison that fails.
    may_compare_versions = CONDITIONAL_CHECK in kinds and not only_reads and guard is None
    return CommitPlan(
        home=home,
        command=msgspec.structs.replace(
            request,
            operations=in_home.encoded,
            operation_count=in_home.operation_count,
            has_patches=in_home.has_patches,
        ),
        keys=keys,
        operations_by_group=operations_by_group,
        fingerprint=xxh3_64_digest(request.operations) if guard is None else guard[2],
        is_read_only=only_reads,
        optimistic_conditions=optimistic_conditions(parse_operations(request.operations))
        if may_compare_versions
        else (),
    )


def plan_across_shards(
    request: Command, keys: Sequence[bytes], lists: Sequence[Sequence[bytes]], partitions: int
) -> CommitPlan:
    """Plan a transaction that has queried across shards.

    The leaders validate its read tokens in memory (validation.py), so the plan omits the operations that compare them.
    It also omits their keys, which are the last of `keys`.
    """
    when, then, otherwise = lists
    compared = [each for each in when if each[0] != CHECK_RANGES]
    tokens = len(when) - len(compared)
    plan = plan_transaction(request, keys[:-tokens], (compared, then, otherwise), partitions)
    plan.is_ordered_early = True
    return plan


def optimistic_conditions(transaction: Sequence[Operation]) -> list[tuple[bytes, Condition]]:
    """The conditions of a transaction that compares versions and has no `otherwise`. Empty for any other."""
    when, _, otherwise = split_transaction(transaction)
    checks = [(key, split_operation(kind, rest)[0]) for kind, key, rest in when if kind == CONDITIONAL_CHECK]
    conditions = [(key, condition) for key, condition in checks if condition is not None]
    is_optimistic = not otherwise and any(each.kind is ConditionKind.VERSION for _, each in conditions)
    return conditions if is_optimistic else []


def plan_failed_comparison(plan: CommitPlan) -> CommitPlan:
    """The plan for a transaction that is known to fail. It locks nothing, and only stores that outcome (P3)."""
    nothing = encode_transaction(plan.keys[0], (), (), ())
    return CommitPlan(
        home=plan.home,
        command=msgspec.structs.replace(plan.command, operations=nothing, operation_count=1, has_patches=False),
        keys=(),
        fingerprint=plan.fingerprint,
        comparisons_fail=True,
    )


def plan_command(group: int, command: Command) -> CommitPlan:
    """The plan for a command of one partition that needs claims."""
    operations = parse_operations(command.operations)
    plan = CommitPlan(home=group, command=command, keys=[key for _, key, _ in operations])
    if is_transaction(operations):
        _, then, otherwise = split_transaction(operations)
        positions = BranchPositions(then=range(len(then)), otherwise=range(len(otherwise)))
        plan.operations_by_group = {
            group: PartitionOperations(command.operations, command.operation_count, command.has_patches, positions)
        }
    return plan


def group_of_key(key: bytes, partitions: int) -> int:
    return group_of_partition(partition_of(key, partitions))


def add_report(decide: TransactionStep.Decide, part: PartName, own: PartitionOperations, report: Report) -> None:
    """Add the report of a part outside of the home, and list the part in each branch in which it has operations."""
    add_findings(decide, own, report)
    if own.positions.then:
        add_part(decide.then, part, own.positions.then, report.then)
    if own.positions.otherwise:
        add_part(decide.otherwise, part, own.positions.otherwise, report.otherwise)


def add_findings(decide: TransactionStep.Decide, own: PartitionOperations, report: Report) -> None:
    """Add whether the comparisons of a part fail, and which branches it refuses."""
    decide.comparisons_fail |= report.comparisons_fail
    if refusal := report.then.refusal:
        refuse(decide.then, position_in(own.positions.then, report.then.refused_at), refusal)
    if refusal := report.otherwise.refusal:
        refuse(decide.otherwise, position_in(own.positions.otherwise, report.otherwise.refused_at), refusal)


def add_part(branch: Branch, part: PartName, positions: Sequence[int], found: Report.OfBranch) -> None:
    """List a part in a branch. The branch is refused if its parts together read too much."""
    branch.parts.add(group=part.group, id=part.id, anchor_ms=part.anchor_ms, positions=encode_positions(positions))
    branch.read_bytes += min(found.read_bytes, READ_BYTES_MAX)
    if branch.read_bytes > READ_BYTES_MAX:
        refuse(branch, positions[-1], encode_effect(READS_TOO_LARGE, 0))


def add_gained(decide: TransactionStep.Decide, report: Report) -> None:
    """Tell the home which unique entries a part would add, so that it commits no branch without their grants."""
    for branch, found in zip(branches_of(decide), branches_in(report), strict=True):
        room = GAINED_MAX - len(branch.gained)
        branch.gained.extend(gain_digest(each.entry, each.key) for each in found.gained[:room])


def branches_of(decide: TransactionStep.Decide) -> tuple[Branch, Branch]:
    return decide.then, decide.otherwise


def branches_in(report: Report) -> tuple[Report.OfBranch, Report.OfBranch]:
    return report.then, report.otherwise


def refuse(branch: Branch, position: int, refusal: bytes) -> None:
    """Refuse a branch at an operation. Of several refusals, that of a guard counts, or else the earliest."""
    if refusal == OUTDATED:
        branch.refusal, branch.refused_at = refusal, 0
    elif not branch.refusal or position < branch.refused_at:
        branch.refusal, branch.refused_at = refusal, position


def unique_changes(
    operations_by_group: Mapping[int, PartitionOperations], reports: Mapping[int, Report], *, is_otherwise: bool
) -> tuple[list[UniqueEntry], set[tuple[bytes, bytes]]]:
    """The unique entries that a branch adds in any partition, in order, and (entry, key) of those that it removes."""
    gained: list[UniqueEntry] = []
    lost: set[tuple[bytes, bytes]] = set()
    for group, report in reports.items():
        own = operations_by_group[group]
        found = report.otherwise if is_otherwise else report.then
        positions = own.positions.otherwise if is_otherwise else own.positions.then
        assert not found.refusal, "a part that refuses a branch does not report all its changes"
        gained += (
            UniqueEntry(entry=each.entry, key=each.key, position=position_in(positions, each.position))
            for each in found.gained
        )
        lost.update((each.entry, each.key) for each in found.lost)
    return sorted(gained, key=lambda each: each.position), lost


def position_in(positions: Sequence[int], own_position: int) -> int:
    """Map a part's position to the branch's. A refusal of the whole transaction has 0, even in an empty branch."""
    return positions[own_position] if own_position < len(positions) else 0
