"""The first phase of an *attempt* to commit: it takes all locks, and builds the command that decides in the home.

Each partition's *part* locks its keys and *reports* whether its comparisons hold, and which unique entries each branch
would gain. The reports travel in that command, so that the home partition cannot come to another result than the one
for which the claims were taken. See docs/internals/transactions.md.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import TypeAlias

import msgspec

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Report, TransactionStep
from ringhold.core.wire.commands import NO_ANCHOR
from ringhold.ring.topology import Topology

from ...state.statemachine.operations import Command
from ...state.statemachine.steps import encode_positions
from .claims import AttemptClaims
from .parts import AttemptParts, PartToPrepare, TryAgain
from .plans import (
    CommitPlan,
    add_findings,
    add_gained,
    add_report,
    group_of_key,
    plan_failed_comparison,
    unique_changes,
)
from .validation import Validation

PrepareAttempt: TypeAlias = Callable[[CommitPlan, AttemptParts, Topology], Awaitable[Command]]


async def observe_queries(plan: CommitPlan, validation: Validation) -> tuple[CommitPlan, PrepareAttempt]:
    """Runs the first round of a validation. Returns the plan of the next attempt, and how to prepare it.

    It comes before the locks, so that a transaction that has already lost holds up no others.
    """
    if plan.comparisons_fail:
        return plan, prepare_attempt
    if await validation.observe():
        return plan, partial(prepare_and_confirm, validation)
    plan.comparisons_fail = True
    return plan if plan.has_otherwise or plan.is_read_only else plan_failed_comparison(plan), prepare_attempt


async def prepare_attempt(plan: CommitPlan, parts: AttemptParts, topology: Topology) -> Command:
    """Prepare all parts, and return the command that decides. Raises TryAgain and RingholdError."""
    step = step_without_reports(plan, parts)
    decide = step.decide

    reports: dict[int, Report] = {}
    gains_entries = False
    preparations = record_preparations(plan, topology.partitions)
    claiming = AttemptClaims(plan=plan, parts=parts, partitions=topology.partitions)
    if plan.predicted_claims and not plan.locks_in_order:
        prepared = await claiming.prepare_with_predicted(preparations)
    else:
        prepared = await parts.prepare_all(preparations)
    for each, (name, report) in zip(preparations, prepared, strict=True):
        if each.operations is None:  # it only locks keys, and has no operations to report on
            continue
        reports[each.group] = report
        gains = bool(report.then.gained or report.otherwise.gained)
        gains_entries |= gains
        if each.group != plan.home:
            add_report(decide, name, each.operations, report)
            if gains:
                add_gained(decide, report)

    # The home's keys may be waited for only if they come after all locks that the attempt will hold by then.
    is_home_last = (not preparations or preparations[-1].group < plan.home) and not plan.wanted_claims
    step.may_wait = plan.may_wait and is_home_last

    if plan.wanted_claims:  # a plain command that needs claims, not a transaction
        decide.grants.extend(await claiming.claim_for_command(decide.then))
    elif gains_entries or plan.prepares_home:
        if plan.home not in reports:  # only with its report is the branch known
            plan.prepares_home = True
            own = PartToPrepare(plan.home, TransactionStep.Prepare(), plan.operations_by_group[plan.home])
            reports[plan.home] = (await parts.prepare([own], may_wait=step.may_wait))[0].report
        bind_home(decide, plan, reports[plan.home])
        await claim_for_chosen_branch(decide, plan, reports, claiming)

    command = msgspec.structs.replace(plan.command, step=step)
    if plan.is_read_only:  # so that a retry reads again, and no rows need to be kept for it
        command.request_id = parts.attempt + b"/"
        command.anchor_ms = NO_ANCHOR
    return command


async def prepare_and_confirm(
    validation: Validation, plan: CommitPlan, parts: AttemptParts, topology: Topology
) -> Command:
    """Prepare an attempt, then confirm that the results of the transaction's queries have not changed."""
    command = await prepare_attempt(plan, parts, topology)
    # Only now, because all locks and claims must be held at one moment at which the queries hold.
    if not await validation.confirm(parts.attempt):
        message = "another writer was changing the records that the transaction has queried; nothing was applied"
        raise TryAgain(error_for(Reason.LOCKED, message, {"retry_after_ms": "50"}))
    return command


def step_without_reports(plan: CommitPlan, parts: AttemptParts) -> TransactionStep:
    """The step that decides, with what is known before any part is prepared."""
    step = TransactionStep(attempt=parts.attempt, is_read_only=plan.is_read_only)
    decide = step.decide
    decide.attempt_anchor_ms = parts.anchor_ms
    decide.fingerprint = plan.fingerprint
    decide.comparisons_fail = plan.comparisons_fail
    if plan.operations_by_group:
        positions = plan.operations_by_group[plan.home].positions
        decide.then.positions, otherwise_positions = map(encode_positions, positions)
        if otherwise_positions:  # replicas need not check a branch that is absent
            decide.otherwise.positions = otherwise_positions
    return step


def bind_home(decide: TransactionStep.Decide, plan: CommitPlan, report: Report) -> None:
    """Make the home keep to what it has reported, because a branch that it has refused gets no claims.

    The home evaluates its operations again when it decides, and may then accept them: it computes the patches of only
    one branch, its definitions may have changed, and its writes get other versions.
    """
    add_findings(decide, plan.operations_by_group[plan.home], report)


async def claim_for_chosen_branch(
    decide: TransactionStep.Decide, plan: CommitPlan, reports: Mapping[int, Report], claiming: AttemptClaims
) -> None:
    """Add the grants of the branch that the comparisons choose, unless a part refuses it."""
    assert reports.keys() == plan.operations_by_group.keys(), (
        "the branch is known only when all partitions have reported"
    )
    branch = decide.otherwise if decide.comparisons_fail else decide.then
    if not branch.refusal:
        is_otherwise = decide.comparisons_fail
        gained, lost = unique_changes(plan.operations_by_group, reports, is_otherwise=is_otherwise)
        decide.grants.extend(await claiming.claim_for_branch(gained, lost, branch, is_otherwise=is_otherwise))
        granted = {(grant.entry, key) for grant in decide.grants for key in grant.keys}
        is_claimed = all((each.entry, each.key) in granted for each in gained)
        assert branch.refusal or is_claimed, "a unique entry without a claim"


def record_preparations(plan: CommitPlan, partitions: int) -> list[PartToPrepare]:
    """The parts that lock records, in the order of locks.

    Two attempts could wait for each other unless all take their locks in one order. That order is: the records by the
    number of their group, and then the claims by group and entry (claims.py). A step may wait only for locks that come
    after all that its attempt holds. Any other step gives up at once, and the attempt with it.
    """
    probed: dict[int, list[bytes]] = {}
    for key in plan.probed_keys:
        probed.setdefault(group_of_key(key, partitions), []).append(key)
    groups = sorted({plan.home, *plan.operations_by_group, *probed})
    # The home normally takes no locks, because it evaluates and commits in one command. But that command comes last,
    # so an attempt that waits for its locks must take the home's in their turn if any lock comes after them.
    has_later_locks = bool(plan.wanted_claims) or plan.home in probed or groups[-1] > plan.home
    # A transaction that is ordered before its decision needs them, so that its keys stay as they were until then.
    locks_home = plan.prepares_home or plan.is_ordered_early or (plan.locks_in_order and has_later_locks)
    if not (locks_home and plan.keys):
        groups.remove(plan.home)
    preparations = []
    for group in groups:
        prepare = TransactionStep.Prepare(read_keys=probed.get(group))
        if group == plan.home and not plan.operations_by_group:
            prepare.written_keys.extend(plan.keys)
        preparations.append(PartToPrepare(group, prepare, plan.operations_by_group.get(group)))
    return preparations
