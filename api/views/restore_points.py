"""The output of the commands for continuous backups."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

from ...core.text.listing import count_text
from .output import Json, OutputView, size_text, stacked, styled, tab_separated

if TYPE_CHECKING:
    from ..backup import FrozenPoint, ListedSeries, Promotion, PromotionPlan


def moment_text(time_ms: int) -> str:
    from ..backup.continuous.moments import time_text

    return time_text(time_ms)


def sentence_view(sentence: str, fields: Json, *further: str) -> OutputView:
    return OutputView(
        table=lambda: stacked(*map(styled, (sentence, *further))),
        json=lambda: fields,
        plain=lambda: tab_separated([[fields["as_of"]]] if fields.get("as_of") else []),
    )


def frozen_view(point: "FrozenPoint") -> OutputView:
    as_of = moment_text(point)
    sentence = f"the cluster is frozen, and the restore point of {as_of} has all its writes"
    return sentence_view(sentence, {"frozen": True, "as_of": as_of, "ticket": point.ticket}, f"ticket {point.ticket}")


def promotion_plan_view(plan: "PromotionPlan") -> OutputView:
    as_of = moment_text(plan.point_ms) if plan.point_ms else None
    sentence = "would promote without a complete restore point: records may be missing, and transactions incomplete"
    if as_of:
        frozen = "frozen" if plan.was_frozen else "not frozen"
        sentence = f"would promote as of {as_of}, {plan.age_s:.0f} s ago; the source was {frozen} then"
    fields = {
        "as_of": as_of,
        "age_s": plan.age_s,
        "source_frozen": plan.was_frozen,
        "revived_tokens": [{"id": token, "user": user} for token, user in plan.revived_tokens.items()],
        "warnings": list(plan.warnings),
    }
    return sentence_view(sentence, fields, *(f"warning: {each}" for each in plan.warnings))


def promoted_view(promotion: "Promotion") -> OutputView:
    as_of = moment_text(promotion.point_ms) if promotion.point_ms else None
    sentence = "incompletely promoted" if promotion.problems else "promoted"
    if as_of:
        source = "was frozen then" if promotion.was_frozen else "was not frozen, so its later writes are missing"
        sentence += f" as of {as_of}; the source {source}"
    fields = {"as_of": as_of, "source_frozen": promotion.was_frozen, "problems": list(promotion.problems)}
    return sentence_view(sentence, fields, *promotion.problems)


def series_json(series: "ListedSeries") -> Json:
    return {
        "id": series.id,
        "base": series.head.base if series.head else None,
        "cluster_id": series.head.cluster_id if series.head else None,
        "points": series.points,
        "first": moment_text(series.first_ms) if series.points else None,
        "last": moment_text(series.last_ms) if series.points else None,
        "bytes": series.size,
        "problem": series.problem or None,
        "checked": series.is_checked,
        "restorable": [
            {"points": each.points, "first": moment_text(each.first_ms), "last": moment_text(each.last_ms)}
            for each in series.restorable
        ],
    }


def series_lines(listed: Sequence["ListedSeries"], oldest_backup_ms: int = 0) -> Iterator[str]:
    """One line for each run of restore points between two gaps, and notes on those that can't be restored."""
    runs = [(run, series) for series in listed for run in series.restorable]
    starts = [position for position, (run, _) in enumerate(runs) if run.follows_gap or not position]
    for start, stop in pairwise([*starts, len(runs)]):
        points = count_text(sum(run.points for run, _ in runs[start:stop]), "restore point")
        size = sum(series.size * run.points // series.points for run, series in runs[start:stop])
        span = f"from {moment_text(runs[start][0].first_ms)} to {moment_text(runs[stop - 1][0].last_ms)}"
        yield f"{'after a gap, ' if start else ''}{points} {span}, {size_text(size)}"
    without_base = (each for each in listed if not each.restorable and not each.problem)
    if outdated := sum(each.points for each in without_base if each.last_ms <= oldest_backup_ms):
        yield f"a later `prune` removes {count_text(outdated, 'restore point')} from before the oldest backup"
    if useless := sum(each.points for each in listed) - sum(run.points for run, _ in runs) - outdated:
        yield f"{count_text(useless, 'restore point')} can't be restored, because an earlier file is pruned or missing"
    if unchecked := sum(each.points for each in listed if not each.is_checked):
        yield f"only --all-files and `verify` look for the files of {count_text(unchecked, 'older restore point')}"
