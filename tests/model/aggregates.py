"""What an aggregate is by the manual, one record after the other. It imports nothing of the product, and is not fast.

Results are compared in the form of `ordered`, in which equal numbers are equal whatever their type.
"""

import random
import re
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Context, Decimal
from fractions import Fraction
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from .filters import ABSENT, NUMBER, exact

NULL = (0,)
OPERATORS = ("$count", "$sum", "$sum", "$avg", "$min", "$max")
MODEL_FIELDS = ("u", "n", "n", "n:number", "n:number", "t", "o", "o.x", "o.x:was=y:default=2", "missing")
"""They fit the documents of worlds.py."""

CLOCKS = {"hour": "%F %H %z", "minute": "%F %R %z"}
"""What the clocks show throughout a period."""


class Invalid(Exception):
    """A record has a value that the aggregate can't use."""


class Question(NamedTuple):
    measures: tuple[tuple[str, str], ...]
    """Operators with their fields."""
    group_by: tuple[str, ...]
    skip_invalid: bool

    @classmethod
    def draw(cls, dice: random.Random, fields: Sequence[str] = MODEL_FIELDS) -> "Question":
        measures = tuple((dice.choice(OPERATORS), dice.choice(fields)) for _ in range(dice.randint(0, 3)))
        return cls(measures, tuple(dice.sample(sorted(set(fields)), dice.randint(0, 2))), dice.random() < 0.7)

    def arguments(self) -> dict[str, Any]:
        """Those of the client."""
        measures = {f"m{place}": {operator: field} for place, (operator, field) in enumerate(self.measures)}
        return {"measures": measures, "group_by": self.group_by, "skip_invalid": self.skip_invalid}

    def shown(self, result: Any) -> tuple[Any, ...]:
        """The client's result as `answer` has it."""
        keys = [[each.key] if len(self.group_by) == 1 else each.key for each in result.groups]
        return result.skipped, *(
            (tuple(map(ordered, key)), group.count, *(ordered(each) for each in group.values.values()))
            for key, group in zip([(), *keys], [result.total, *result.groups], strict=True)
        )

    def answer(self, values: Iterable[bytes]) -> tuple[Any, ...]:
        """The number of skipped records, the total, and the groups. Raises Invalid."""
        rows = [self.row_of(value) for value in values]
        skipped = sum(is_skipped for _, _, is_skipped in rows)
        if skipped and not self.skip_invalid:
            raise Invalid
        keys = sorted({key for key, _, _ in rows}) if self.group_by else []
        groups = [((), [cells for _, cells, _ in rows])]
        groups += [(key, [cells for its_key, cells, _ in rows if its_key == key]) for key in keys]
        return skipped, *((key, len(some), *self.measured(some)) for key, some in groups)

    def row_of(self, value: bytes) -> tuple[tuple[Any, ...], list[Any], bool]:
        """The key of a record, what it gives to each measure, and whether something was skipped."""
        uses = [*(("$group", field) for field in self.group_by), *self.measures]
        try:
            document = exact(value)
        except ValueError:
            document = None
        is_skipped = bool(uses) and not isinstance(document, dict)
        cells = []
        for operator, field in uses:
            try:
                cells.append(cell_of(document if isinstance(document, dict) else {}, operator, field))
            except Invalid:
                cells.append(NULL)
                is_skipped = True
        return tuple(cells[: len(self.group_by)]), cells[len(self.group_by) :], is_skipped

    def measured(self, rows: Sequence[Sequence[Any]]) -> Iterable[Any]:
        for place, (operator, _) in enumerate(self.measures):
            cells = [row[place] for row in rows if row[place] != NULL]
            if operator == "$count":
                yield ordered(len(cells))
            elif operator in ("$min", "$max"):
                yield (min if operator == "$min" else max)(cells, default=NULL)
            elif operator == "$sum":
                yield ordered(sum(number for _, number in cells))
            elif cells:
                average = sum(number for _, number in cells) / len(cells)
                yield ordered(Context(prec=34).divide(average.numerator, average.denominator))
            else:
                yield NULL


def cell_of(document: dict[str, Any], operator: str, field: str) -> tuple[Any, ...]:
    path, *options = field.split(":")
    settings = dict(each.split("=") for each in options if "=" in each)
    found = value_at(document, path.split("."), settings)
    if found is ABSENT or found is None:
        return NULL
    if operator == "$count":
        return ordered(True)
    if options and options[0] in CLOCKS:
        return ordered(first_moment(found, CLOCKS[options[0]], settings.get("zone")))
    if "number" in options and isinstance(found, str) and re.fullmatch(NUMBER, found):
        found = Decimal(found)
    cell = ordered(found)
    if ("number" in options or operator in ("$sum", "$avg")) and cell[0] != ordered(0)[0]:
        raise Invalid
    return cell


def first_moment(stored: Any, clock: str, zone_name: str | None) -> datetime:
    """Goes back from a time for as long as the clock shows the same. Raises Invalid."""
    if not isinstance(stored, str) or ":" not in stored:
        raise Invalid
    moment, zone = datetime.fromisoformat(stored), ZoneInfo(zone_name or "UTC")
    if moment.tzinfo is None and zone_name is None:
        raise Invalid
    start = moment.replace(second=0, microsecond=0, tzinfo=moment.tzinfo or zone).astimezone(UTC)
    shown = start.astimezone(zone).strftime(clock)
    while (earlier := start - timedelta(minutes=1)).astimezone(zone).strftime(clock) == shown:
        start = earlier
    return start


def value_at(found: Any, path: Sequence[str], options: dict[str, str]) -> Any:
    """Like "$a.b" of MongoDB: an array on the way gives the array of what its objects have."""
    if not path:
        return found
    if isinstance(found, list):
        inner = [value_at(each, path, options) for each in found if isinstance(each, dict)]
        return [each for each in inner if each is not ABSENT]
    if not isinstance(found, dict):
        return ABSENT
    if path[1:]:
        return value_at(found.get(path[0], {} if "default" in options else ABSENT), path[1:], options)
    default = exact(options["default"]) if "default" in options else ABSENT
    return found.get(path[0], found.get(options.get("was"), default))


def ordered(value: Any) -> tuple[Any, ...]:
    """Sorts as MongoDB does. Raises Invalid."""
    if value is None:
        return NULL
    if isinstance(value, datetime):
        return 6, value.astimezone(UTC).isoformat()
    if isinstance(value, bool):
        return 5, value
    if isinstance(value, list):
        return 4, tuple(map(ordered, value))
    if isinstance(value, dict):
        return 3, tuple((name, ordered(value[name])) for name in sorted(value))
    if isinstance(value, str):
        return 2, value
    if isinstance(value, Decimal) and not value.is_finite():
        raise Invalid
    return 1, Fraction(value)
