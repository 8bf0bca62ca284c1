"""Draws the timeline of `make demo-scale`. Only this module needs matplotlib, and imports it only to draw."""

from importlib.util import find_spec
from pathlib import Path
from typing import Any

from .timeline import SLICE_S, Timeline, moving_periods, slices

DOTS_PER_INCH = 120
INCHES_OF_TIMELINE = (12.0, 6.4)
HEIGHTS_OF_TIMELINE = (4, 1)
MARK_COLOUR, MOVE_COLOUR, FAILURE_COLOUR = "0.25", "tab:orange", "tab:red"


def can_plot() -> bool:
    return find_spec("matplotlib") is not None


def plot_timeline(path: Path, title: str, timeline: Timeline) -> None:
    """Plot a timeline as PNG.

    The upper panel has a dot for each operation, and p50 and p99 of each slice. The lower one has the nodes and the
    moves.
    """
    from matplotlib.figure import Figure

    figure = Figure(figsize=INCHES_OF_TIMELINE, layout="constrained")
    above, below = figure.subplots(2, 1, sharex=True, height_ratios=HEIGHTS_OF_TIMELINE)
    draw_latencies(above, timeline)
    above.set_title(title, pad=28)
    draw_cluster(below, timeline)
    for panel in (above, below):
        panel.grid(visible=True, alpha=0.3)
        panel.margins(x=0.01)
        for start, end in moving_periods(timeline.cluster_samples):
            panel.axvspan(start, end, color=MOVE_COLOUR, alpha=0.12, linewidth=0)
        for mark in timeline.marks:
            panel.axvline(mark.at, color=MARK_COLOUR, linewidth=1, linestyle="--")
    for mark in timeline.marks:
        above.annotate(
            mark.text,
            (mark.at, 1.0),
            (0, 4),
            xycoords=("data", "axes fraction"),
            textcoords="offset points",
            ha="center",
            va="bottom",
            fontsize=8,
            color=MARK_COLOUR,
        )
    figure.savefig(path, format="png", dpi=DOTS_PER_INCH)


def draw_latencies(panel: Any, timeline: Timeline) -> None:
    well = [each for each in timeline.samples if not each.failed]
    failed = [each for each in timeline.samples if each.failed]
    panel.scatter(
        [each.at for each in well],
        [each.latency_us / 1000 for each in well],
        s=5,
        alpha=0.35,
        color="tab:blue",
        linewidths=0,
        label="an operation",
    )
    found = list(slices(timeline.samples))
    middles = [each.at + SLICE_S / 2 for each in found]
    panel.plot(middles, [each.p50_ms for each in found], color="tab:green", label=f"p50 of {SLICE_S} s")
    panel.plot(middles, [each.p99_ms for each in found], color="tab:purple", label=f"p99 of {SLICE_S} s")
    if failed:
        panel.scatter(
            [each.at for each in failed],
            [each.latency_us / 1000 for each in failed],
            s=40,
            marker="x",
            color=FAILURE_COLOUR,
            label="failed",
        )
    panel.fill_between([], [], color=MOVE_COLOUR, alpha=0.2, linewidth=0, label="replicas move")
    panel.set(yscale="log", ylabel="latency, ms")
    panel.yaxis.set_major_formatter("{x:g}")
    panel.legend(loc="lower right", ncols=5, markerscale=3)


def draw_cluster(panel: Any, timeline: Timeline) -> None:
    """Draw the number of nodes on the left axis, and the number of moving partitions on the right one."""
    moments = [each.at for each in timeline.cluster_samples]
    panel.step(moments, [each.nodes for each in timeline.cluster_samples], where="post", color="tab:blue", linewidth=2)
    panel.set(ylabel="nodes", xlabel="seconds since the start of the load", ylim=(0, None))
    panel.yaxis.label.set_color("tab:blue")
    panel.yaxis.get_major_locator().set_params(integer=True)
    moves = panel.twinx()
    panel.set_zorder(moves.get_zorder() + 1)  # draws the line above the area
    panel.patch.set_visible(False)
    moves.fill_between(
        moments, [each.moving for each in timeline.cluster_samples], step="post", color=MOVE_COLOUR, alpha=0.5
    )
    moves.set(ylabel="moving\ngroups", ylim=(0, None))
    moves.yaxis.label.set_color(MOVE_COLOUR)
