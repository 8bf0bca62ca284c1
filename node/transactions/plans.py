"""Divides the operations of a request among partitions, and combines what their parts report."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

import msgspec
from xxhash import xxh3_64_digest

from ...api.proto.ringhold.storage.v1.records_pb2 import Branch, PartName, Report, TransactionStep, UniqueEntry
from ...ring.hashing import partition_of
from ...ring.topology import group_of_partition
from ..statemachine.branches import READ_BYTES_MAX
from ..statemachine.encoding import READS_TOO_LARGE, encode_effect
from ..statemachine.operations import (
    CHECK,
    CHECK_RANGES,
    CONDITIONAL,
    PATCH_KINDS,
    READING_KINDS,
    Command,
    Condition,
    ConditionKind,
    Operation,
    compares_ranges,
    encode_transaction,
    is_transaction,
    key_of,
    parse_operations,
    split_operation,
    split_transaction,
)
from ..statemachine.steps import GAINED_MAX, encode_positions
from ..statemachine.unique_entries import gain_digest

CONFLICTS_WITHOUT_WAITING = 2
"""After more conflicts, a transaction that compares versions waits for locks too, so it is not overtaken forever."""


class PartitionOperations(msgspec.Struct, frozen=True):
    """The operations of a transaction in one partition, as a transaction of their own.

    `positions` has for each of the two branches where its operations stand in the whole branch.
    """

    operations: bytes
    operation_count: int
    has_patches: bool
    positions: tuple[Sequence[int], Sequence[int]]


class ProbedClaim(NamedTuple):
    """The keys that a claim named when an attempt locked it, and the keys whose records had its value."""

    named: Sequence[bytes]
    holders: Sequence[bytes]


@dataclass(slots=True, kw_only=True)
class CommitPlan:
    """What the attempts of one request have in common, and what they have learned.

    `command` has the home's operations. `shares` has each group's operations, also the home's, and is empty
    unless the request is a transaction. `keys` are those of all operations.
    """

    home: int
    command: Command
    keys: Sequence[bytes]
    shares: Mapping[int, PartitionOperations] = field(default_factory=dict)
    fingerprint: bytes = b""
    is_read_only: bool = False
    is_ordered: bool = False
    """Whether locks are taken one after the other, waiting for each."""
    conditions: Sequence[tuple[bytes, Condition]] = ()
    """The conditions of a transaction that compares versions, and does nothing if one fails. Whoever locks such a key
    probably changes its version, so waiting for the lock would only hold up the transactions behind this one."""
    conflicts: int = 0
    last_attempt_s: float = 0.0
    shared_until: float = -inf
    """Until then its attempt may wait for claims that it shares with others, and does not count as stuck."""
    has_lost: bool = False
    """Whether a read has shown that one of the conditions fails, or the ranges have turned out to be changed."""
    prepares_home: bool = False
    """Whether the home must report like the others, because a transaction gains unique entries, or probably does."""
    predicted_claims: dict[bytes, list[bytes]] = field(default_factory=dict)
    """The entries that a transaction probably gains, each with its key. Only the first attempt uses them."""
    is_ordered_early: bool = False
    """Whether it queries across shards, so that it takes its place in the serial order before it is decided."""
    wanted: dict[bytes, list[bytes]] = field(default_factory=dict)
    """Unless it is a transaction: the entries to claim, each with the keys that may gain it."""
    is_shared: bool = False
    """Whether it takes the claims of other attempts, which hold locks and wait for it (shared_claims.py)."""
    probed_keys: dict[bytes, None] = field(default_factory=dict)
    """Records whose probes have met a lock. They are locked with the others."""
    suspects: Sequence[tuple[bytes, bytes]] = ()
    """(entry, key) of records that are probed even if the claim of the wanted entry does not name them."""
    probed_claims: dict[bytes, ProbedClaim] = field(default_factory=dict)
    """What the latest attempt has found for each wanted entry."""

    @property
    def may_wait(self) -> bool:
        """Whether a step may wait for a lock, if the order of locks allows that."""
        return not self.is_shared and (self.is_ordered or not self.conditions)

    @property
    def has_otherwise(self) -> bool:
        return any(share.positions[1] for share in self.shares.values())

    def learn_conflict(self) -> None:
        """Take note that another transaction has one of the keys, or wants it."""
        self.conflicts += 1
        self.is_ordered |= not self.conditions or self.conflicts > CONFLICTS_WITHOUT_WAITING

    def learn_claims(self, report: Report) -> None:
        """Take note of the verdict NEEDS_CLAIMS."""
        # No report covers ranges. If they have changed, each further attempt would claim for the wrong branch again.
        self.has_lost |= self.prepares_home and compares_ranges(parse_operations(self.command.operations))
        self.prepares_home = bool(self.shares)
        self.wanted = {}
        for each in report.then.gained[:]:
            self.wanted.setdefault(each.entry, []).append(each.key)


def plan_transaction(
    request: Command, keys: Sequence[bytes], lists: Sequence[Sequence[bytes]], partitions: int
) -> CommitPlan:
    """Divide a transaction, given as one command and as `lists` of its encoded comparisons and branches."""
    divided: dict[int, tuple[dict[int, bytes], ...]] = {}  # by group, list and position
    kinds = set()
    for number, operations in enumerate(lists):
        for position, operation in enumerate(operations):
            divided.setdefault(group_of_key(key_of(operation), partitions), ({}, {}, {}))[number][position] = operation
            kinds.add(operation[0])
    home, shares = group_of_key(keys[0], partitions), {}
    for group, (when, then, otherwise) in divided.items():
        own = [*when.values(), *then.values(), *otherwise.values()]
        key = keys[0] if group == home else key_of(own[0])
        encoded = encode_transaction(key, when.values(), then.values(), otherwise.values())
        has_patches = request.has_patches and any(operation[0] in PATCH_KINDS for operation in own)
        shares[group] = PartitionOperations(encoded, len(own), has_patches, (list(then), list(otherwise)))
    assert home in shares, "the first key belongs to an operation"
    share, only_reads = shares[home], kinds <= READING_KINDS
    may_compare_versions = CHECK | CONDITIONAL in kinds and not only_reads  # `|` forms one opcode
    return CommitPlan(
        home=home,
        command=msgspec.structs.replace(
            request, operations=share.operations, operation_count=share.operation_count, has_patches=share.has_patches
        ),
        keys=keys,
        shares=shares,
        fingerprint=xxh3_64_digest(request.operations),
        is_read_only=only_reads,
        conditions=optimistic_conditions(parse_operations(request.operations)) if may_compare_versions else (),
    )


def plan_across_shards(
    request: Command, keys: Sequence[bytes], lists: Sequence[Sequence[bytes]], partitions: int
) -> CommitPlan:
    """Plan a transaction whose read tokens the leaders validate. Their keys come last, and no token is logged."""
    when, then, otherwise = lists
    compared = [each for each in when if each[0] != CHECK_RANGES]
    tokens = len(when) - len(compared)
    plan = plan_transaction(request, keys[:-tokens], (compared, then, otherwise), partitions)  # without their keys
    plan.is_ordered_early = True
    return plan


def optimistic_conditions(transaction: Sequence[Operation]) -> list[tuple[bytes, Condition]]:
    """The conditions of a transaction that compares versions and has no `otherwise` (`CommitPlan.conditions`)."""
    when, _, otherwise = split_transaction(transaction)
    checks = [(key, split_operation(kind, rest)[0]) for kind, key, rest in when if kind == CHECK | CONDITIONAL]
    conditions = [(key, condition) for key, condition in checks if condition is not None]
    return conditions if not otherwise and any(each.kind is ConditionKind.VERSION for _, each in conditions) else []


def plan_loss(plan: CommitPlan) -> CommitPlan:
    """The plan for a transaction that has lost: one command without keys, which stores that as its outcome (P3)."""
    nothing = encode_transaction(plan.keys[0], (), (), ())
    return CommitPlan(
        home=plan.home,
        command=msgspec.structs.replace(plan.command, operations=nothing, operation_count=1, has_patches=False),
        keys=(),
        fingerprint=plan.fingerprint,
        has_lost=True,
    )


def plan_command(group: int, command: Command) -> CommitPlan:
    """The plan for a command of one partition that needs claims."""
    operations = parse_operations(command.operations)
    plan = CommitPlan(home=group, command=command, keys=[key for _, key, _ in operations])
    if is_transaction(operations):
        _, then, otherwise = split_transaction(operations)
        positions = range(len(then)), range(len(otherwise))
        plan.shares = {
            group: PartitionOperations(command.operations, command.operation_count, command.has_patches, positions)
        }
    return plan


def group_of_key(key: bytes, partitions: int) -> int:
    return group_of_partition(partition_of(key, partitions))


def add_report(decide: TransactionStep.Decide, part: PartName, share: PartitionOperations, report: Report) -> None:
    """Add what a part in another partition than the home has found."""
    add_findings(decide, share, report)
    then_positions, otherwise_positions = share.positions
    if then_positions:
        add_part(decide.then, part, then_positions, report.then)
    if otherwise_positions:
        add_part(decide.otherwise, part, otherwise_positions, report.otherwise)


def add_part(branch: Branch, part: PartName, positions: Sequence[int], found: Report.OfBranch) -> None:
    branch.parts.add(group=part.group, id=part.id, anchor_ms=part.anchor_ms, positions=encode_positions(positions))
    branch.read_bytes += min(found.read_bytes, READ_BYTES_MAX)
    if branch.read_bytes > READ_BYTES_MAX:
        refuse(branch, positions[-1], encode_effect(READS_TOO_LARGE, 0))


def add_findings(decide: TransactionStep.Decide, share: PartitionOperations, report: Report) -> None:
    """Add whether the comparisons of a part fail, and which branches it refuses."""
    decide.comparisons_fail |= report.comparisons_fail
    if report.then.refusal:
        refuse(decide.then, position_in(share.positions[0], report.then.refused_at), report.then.refusal)
    if report.otherwise.refusal:
        refuse(decide.otherwise, position_in(share.positions[1], report.otherwise.refused_at), report.otherwise.refusal)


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
    """Refuse a branch at an operation. Of several refusals, the earliest operation's counts."""
    if not branch.refusal or position < branch.refused_at:
        branch.refusal, branch.refused_at = refusal, position


def unique_changes(
    shares: Mapping[int, PartitionOperations], reports: Mapping[int, Report], *, is_otherwise: bool
) -> tuple[list[UniqueEntry], set[tuple[bytes, bytes]]]:
    """The entries that a branch adds, in order, and (entry, key) of those that it removes."""
    gained: list[UniqueEntry] = []
    lost: set[tuple[bytes, bytes]] = set()
    for group, report in reports.items():
        found = branches_in(report)[is_otherwise]
        positions = shares[group].positions[is_otherwise]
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
