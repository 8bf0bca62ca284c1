"""The first phase of an attempt: it takes all locks, and builds the command that decides in the home."""

import msgspec

from ....api.proto.ringhold.storage.v1.records_pb2 import Report, TransactionStep
from ...statemachine.operations import Command
from .claims import Claiming
from .parts import AttemptParts, Preparation
from .plans import CommitPlan, add_report, group_of_key, unique_changes


async def prepare_attempt(plan: CommitPlan, parts: AttemptParts, partitions: int) -> Command:
    """Raises TryAgain and RingholdError."""
    step = TransactionStep(attempt=parts.attempt, is_read_only=plan.is_read_only)
    decide = step.decide
    decide.attempt_anchor_ms, decide.fingerprint = parts.anchor_ms, plan.fingerprint
    decide.comparisons_fail = plan.has_lost
    reports: dict[int, Report] = {}
    preparations = record_preparations(plan, partitions)
    for each, (name, report) in zip(preparations, await parts.prepare_all(preparations), strict=True):
        if each.share is not None:
            reports[each.group] = report
            if each.group != plan.home:
                add_report(decide, name, each.share, report)
    # The home's keys are the last in the order of locks, or the attempt has them already.
    step.may_wait = plan.may_wait and all(each.group < plan.home for each in preparations) and not plan.wanted
    claiming = Claiming(plan=plan, parts=parts, partitions=partitions)
    if plan.wanted:
        decide.grants.extend(await claiming.claim_for_command(decide.then))
    elif any(report.then.gained or report.otherwise.gained for report in reports.values()):
        if plan.home not in reports:  # only with its report is the branch known
            plan.prepares_home = True
            own = Preparation(plan.home, TransactionStep.Prepare(), plan.shares[plan.home])
            reports[plan.home] = (await parts.prepare([own], may_wait=step.may_wait))[0].report
        is_otherwise = any(report.comparisons_fail for report in reports.values())
        if (changes := unique_changes(plan.shares, reports, is_otherwise=is_otherwise)) is not None:
            decide.grants.extend(
                await claiming.claim_for_branch(*changes, decide.otherwise if is_otherwise else decide.then)
            )
    if plan.shares:
        decide.then.positions, decide.otherwise.positions = plan.shares[plan.home].positions
    command = msgspec.structs.replace(plan.command, step=step)
    if plan.is_read_only:  # so that a retry reads again, and no rows need to be kept for it
        command.request_id, command.anchor_ms = parts.attempt + b"/", 0
    return command


def record_preparations(plan: CommitPlan, partitions: int) -> list[Preparation]:
    """The parts that lock records, in the order of their groups."""
    locks: dict[int, TransactionStep.Prepare] = {group: TransactionStep.Prepare() for group in plan.shares}
    for key in plan.probed_keys:
        locks.setdefault(group_of_key(key, partitions), TransactionStep.Prepare()).read_keys.append(key)
    own = locks.setdefault(plan.home, TransactionStep.Prepare())
    if not plan.shares:
        own.written_keys.extend(plan.keys)
    # The command that decides needs no locks. An ordered attempt still takes them if it waits for later ones.
    keeps_order = plan.is_ordered and bool(plan.wanted or own.read_keys or max(locks) > plan.home)
    if not (plan.prepares_home or keeps_order) or not plan.keys:
        del locks[plan.home]
    return [Preparation(group, locks[group], plan.shares.get(group)) for group in sorted(locks)]
