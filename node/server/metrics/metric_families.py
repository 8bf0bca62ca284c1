"""Metrics and their text in the format of Prometheus (prometheus.io/docs/instrumenting/exposition_formats).

prometheus_client needs about ten times as long for a line, and a node has thousands of them (P8).
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, NamedTuple

from ...base.runtime.histogram import BOUNDS_S, Histogram

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

BUCKET_LABELS = tuple(f'le="{bound}"' for bound in (*BOUNDS_S, "+Inf"))


class Family(NamedTuple):
    """A metric. `series` has a number or a histogram for each tuple of values of the `labels`."""

    kind: str
    name: str
    meaning: str
    labels: Sequence[str]
    series: Mapping[tuple[str, ...], Any]

    @property
    def served_name(self) -> str:
        return f"{self.name}_total" if self.kind == "counter" else self.name


def family(
    kind: str, name: str, meaning: str, values: float | Histogram | Mapping[Any, Any], labels: Sequence[str] = ()
) -> Family:
    """Build a metric. With `labels`, `values` maps each label value, or each tuple of them, to a value."""
    if not isinstance(values, Mapping):
        values = {(): values}
    elif len(labels) == 1:
        values = {(key,): value for key, value in values.items()}
    return Family(kind, name, meaning, labels, values)


gauge = partial(family, "gauge")
counter = partial(family, "counter")
histogram = partial(family, "histogram")


def texts_of(metric: Family) -> Iterator[str]:
    r"""The head of a metric, and then each series. The lines of a histogram come together, so that they agree.

    >>> list(texts_of(counter("calls", "Calls.", {'a"b': 2}, labels=["of"])))
    ['# HELP calls_total Calls.\n# TYPE calls_total counter\n', 'calls_total{of="a\\"b"} 2.0\n']
    """
    name = metric.served_name
    yield f"# HELP {name} {metric.meaning}\n# TYPE {name} {metric.kind}\n"
    pattern = ",".join(f'{label}="%s"' for label in metric.labels)
    for key, value in metric.series.items():
        labels = pattern % tuple(map(escaped, key))
        braced = labels and f"{{{labels}}}"
        if isinstance(value, Histogram):
            totals, bucket = list(accumulate(value.counts)), f"{name}_bucket{{{labels and labels + ','}"
            lines = [f"{bucket}{bound}}} {total}.0\n" for bound, total in zip(BUCKET_LABELS, totals, strict=True)]
            yield f"{''.join(lines)}{name}_sum{braced} {value.sum_s}\n{name}_count{braced} {totals[-1]}.0\n"
        else:
            yield f"{name}{braced} {float(value)}\n"


def escaped(value: str) -> str:
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")
