"""The output of the commands for continuous backups."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import TYPE_CHECKING

from ..output import Json, OutputView, count_text, size_text, stacked, styled, tab_separated

if TYPE_CHECKING:
    from ...backup import ListedSeries, Promotion


def moment_text(time_ms: int) -> str:
    from ...backup.continuous.moments import time_text

    return time_text(time_ms)


def sentence_view(sentence: str, fields: Json, *further: str) -> OutputView:
    return OutputView(
        table=lambda: stacked(*map(styled, (sentence, *further))),
        json=lambda: fields,
        plain=lambda: tab_separated([[fields["as_of"]]] if fields.get("as_of") else []),
    )


def frozen_view(point_ms: int) -> OutputView:
    as_of = moment_text(point_ms)
    sentence = f"the cluster is frozen, and the point of {as_of} has all its writes"
    return sentence_view(sentence, {"frozen": True, "as_of": as_of})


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
    }


def series_lines(listed: Sequence["ListedSeries"]) -> Iterator[str]:
    """One line for the points from one gap to the next."""
    with_points = (each for each in listed if each.points)
    for position, (_, same) in enumerate(groupby(with_points, lambda each: each.head and each.head.base)):
        series = list(same)
        points = count_text(sum(each.points for each in series), "point")
        span = f"from {moment_text(series[0].first_ms)} to {moment_text(series[-1].last_ms)}"
        yield f"{'after a gap, ' if position else ''}{points} {span}, {size_text(sum(each.size for each in series))}"
