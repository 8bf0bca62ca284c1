"""The minimum and the maximum of strings that are times, which differ from those as text if their spellings differ.

A part has the extreme as text, and beside it the *rivals*: the extreme in time among the times with an offset, and
among those without. Whether these two are too close to be ordered without a zone shows only once all parts are merged.

A caller that ignores the rivals gets the extreme as text. For such a caller, the gateway checks that this is right.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import combinations

import msgspec

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregateGroup, AggregatePart

from ..indexes.text_times import have_no_certain_order, offset_of, respelled
from ..slicing import Sliced
from .aggregations import Aggregation, Function, Measure

TIME_WORK = 2_048
SEEN_BYTES_MAX = 2_048
"""How much of a page token the times of earlier pages may take. Admission lets a large request make others wait."""


class Rivals:
    """The extremes in time of the strings that one measure has met in one group."""

    __slots__ = ("_best", "_measure")

    def __init__(self, measure: Measure, texts: Iterable[str] = ()) -> None:
        self._measure = measure
        self._best: dict[bool, tuple[str, str]] = {}  # by whether they have an offset: respelled, and as stored
        for each in texts:
            self.offer(each)

    def __iter__(self) -> Iterator[str]:
        return (text for _, text in self._best.values())

    def offer(self, text: str) -> None:
        if (offset := offset_of(text)) is not None:
            time = respelled(text), text
            self._best[bool(offset)] = self._measure.extreme(time, self._best.get(bool(offset), time))

    def winner(self) -> str:
        """Raises RECORD_NOT_AGGREGATABLE if it depends on the zone of the times without an offset."""
        if len(self._best) > 1 and have_no_certain_order(*self):
            raise _refusal(self._measure, "{} and {}, whose order depends on a zone".format(*self))
        time: tuple[str, str] = self._measure.extreme(self._best.values())
        return time[1]


def times_in(group: AggregateGroup, measures: Sequence[Measure]) -> Iterator[tuple[int, str]]:
    """The times among the extremes of a group and their rivals, each with the position of its measure."""
    for place, (measure, text) in enumerate(zip(measures, group.values, strict=True)):
        if measure.reads_times:
            texts = [text.strip('"'), *(each.time for each in group.rivals if each.measure == place)]
            yield from ((place, each) for each in texts if offset_of(each) is not None)


class SeenTimes(msgspec.Struct, array_like=True):
    """The extremes and rivals of the pages so far, each as the key of its group, its measure's position and its text.

    If they are too many for a token, all must have one spelling, and `are_samples` keeps only one for each measure.
    """

    times: list[tuple[tuple[str, ...], int, str]] = []
    are_samples: bool = False

    def fits(self, aggregation: Aggregation) -> bool:
        """Whether a token can have had these for the aggregation."""
        return len(self.times) <= SEEN_BYTES_MAX and all(
            len(key) == len(aggregation.group_by)
            and 0 <= place < len(aggregation.measures)
            and offset_of(text) is not None
            for key, place, text in self.times
        )

    def add(self, parts: Sequence[AggregatePart], aggregation: Aggregation) -> Sliced[None]:
        for group in (each for part in parts for each in part.groups):
            self.times += [(tuple(group.key), *each) for each in times_in(group, aggregation.measures)]
            yield TIME_WORK * len(aggregation.measures)

    def for_token(self, aggregation: Aggregation) -> Sliced["SeenTimes"]:
        """Keeps what later pages need. Raises RECORD_NOT_AGGREGATABLE."""
        kept = []
        for (key, place), texts in (yield from self._grouped(range(len(aggregation.group_by)))).items():
            measure = aggregation.measures[place]
            kept += [(key, place, each) for each in sorted({measure.extreme(texts), *Rivals(measure, texts)})]
            yield TIME_WORK * len(texts)
        if self.are_samples or len(msgspec.msgpack.encode(kept)) > SEEN_BYTES_MAX:
            return (yield from self._samples(aggregation))
        return SeenTimes(kept)

    def check(self, aggregation: Aggregation, *, with_totals: bool) -> Sliced[None]:
        """Raises RECORD_NOT_AGGREGATABLE unless a merge as text is right: by group, and perhaps by fewer fields."""
        if self.are_samples:
            yield from self._samples(aggregation)
            return
        fields = range(len(aggregation.group_by))
        for size in range(0 if with_totals else len(fields), len(fields) + 1):
            for places in combinations(fields, size):
                for (_, place), texts in (yield from self._grouped(places)).items():
                    measure = aggregation.measures[place]
                    as_text, in_time = measure.extreme(texts), Rivals(measure, texts).winner()
                    if respelled(as_text) != respelled(in_time):
                        raise _refusal(measure, f"{as_text} and {in_time}, which have the wrong order as text")
                    yield TIME_WORK * len(texts)

    def _grouped(self, places: Sequence[int]) -> Sliced[dict[tuple[tuple[str, ...], int], list[str]]]:
        found = defaultdict(list)
        for key, place, text in self.times:
            found[tuple([key[at] for at in places]), place].append(text)
            yield TIME_WORK
        return found

    def _samples(self, aggregation: Aggregation) -> Sliced["SeenTimes"]:
        samples: dict[int, str] = {}
        for _, place, text in self.times:
            if _spelling(sample := samples.setdefault(place, text)) != _spelling(text):
                raise _refusal(aggregation.measures[place], f"{sample} and {text}, which are spelled differently")
            yield TIME_WORK
        key = ("",) * len(aggregation.group_by)
        return SeenTimes([(key, *each) for each in samples.items()], are_samples=True)


def _spelling(time: str) -> tuple[object, ...]:
    """Times that agree in this are in order as text. Further digits come after any offset, but before a "Z"."""
    return time[len("2026-01-31")], offset_of(time), time.endswith("Z") and len(time)


def _refusal(measure: Measure, times: str) -> RingholdError:
    """With this reason, a collection of 0.12.0 computes the aggregate itself, by the types of its model."""
    path, name = measure.field.stored.path, "minimum" if measure.function is Function.MIN else "maximum"
    advice = f"measure {path}:datetime, and add :zone=UTC or another zone if some have no offset and no index gives one"
    return error_for(Reason.RECORD_NOT_AGGREGATABLE, f"the {name} of {path!r} meets {times}: {advice}")
