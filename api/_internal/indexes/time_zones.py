"""The zone that a field of an index declares for times without one.

A name such as Europe/Berlin is not accepted. Its meaning is in a database that differs between machines and changes
with updates, so two nodes could derive different entries (P15). A zone spells out its rule, as the variable TZ does.
"""

import re
from calendar import monthrange
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from typing import NamedTuple, Self

_OFFSET = re.compile(r"[+-](?:[01][0-9]|2[0-3])(?::?[0-5][0-9])?")
_NAME = r"(?:[A-Za-z]{3,6}|<[-+0-9A-Za-z]{3,6}>)"
_WEST = r"([+-]?[01]?[0-9](?::[0-5][0-9])?)"
_CHANGE = r",M([1-9]|1[0-2])\.([1-5])\.([0-6])(?:/(-?[0-9]{1,2}(?::[0-5][0-9])?))?"
_RULE = re.compile(f"{_NAME}{_WEST}{_NAME}{_WEST}?{_CHANGE}{_CHANGE}")


class ClockChange(NamedTuple):
    """It is on the `week`-th `weekday` of a month. Week 5 is the last, and weekday 0 is Sunday."""

    month: int
    week: int
    weekday: int
    time: timedelta

    def since_new_year(self, year: int) -> timedelta:
        first = date(year, self.month, 1)
        day = 1 + (self.weekday - first.isoweekday()) % 7 + 7 * (self.week - 1)
        if day > monthrange(year, self.month)[1]:
            day -= 7
        return first.replace(day=day) - date(year, 1, 1) + self.time


@dataclass(frozen=True, slots=True)
class TimeZone:
    """An `offset` east of UTC. Between the two `changes` of each year, clocks are ahead of it by `saving`."""

    text: str
    offset: timedelta = timedelta()
    saving: timedelta = timedelta()
    changes: tuple[ClockChange, ...] = ()

    @classmethod
    def parse(cls, text: str) -> Self:
        """Raises ValueError."""
        if text == "UTC":
            return cls(text)
        if _OFFSET.fullmatch(text):
            return cls(text, _duration(f"{text[:3]}:{text[3:].lstrip(':')}"))
        if (rule := _RULE.fullmatch(text)) is None:
            raise ValueError(
                "a zone is UTC, an offset such as +05:30, or a rule such as CET-1CEST,M3.5.0,M10.5.0/3. Nodes could "
                "disagree on a name; `tail -1 /usr/share/zoneinfo/Europe/Berlin` prints its rule"
            )
        offset = -_duration(rule[1])
        saving = -_duration(rule[2]) - offset if rule[2] else timedelta(hours=1)
        changes = tuple(
            ClockChange(int(month), int(week), int(weekday), _duration(time or "2"))
            for month, week, weekday, time in (rule.groups()[2:6], rule.groups()[6:])
        )
        return cls(text, offset, saving, changes)

    def localized(self, naive: datetime) -> datetime:
        """A time that occurs twice or never has the offset before the change, as in Python (PEP 495).

        >>> TimeZone.parse("CET-1CEST,M3.5.0,M10.5.0/3").localized(datetime(2026, 7, 1)).isoformat()
        '2026-07-01T00:00:00+02:00'
        """
        is_saving = bool(self.changes) and self._is_saving(naive)
        return naive.replace(tzinfo=timezone(self.offset + self.saving if is_saving else self.offset))

    def _is_saving(self, naive: datetime) -> bool:
        start, end = (each.since_new_year(naive.year) for each in self.changes)
        # A change that skips times takes effect after them. Ireland saves a negative hour, so there it is the second.
        start += max(self.saving, timedelta())
        end += max(-self.saving, timedelta())
        moment = naive - datetime(naive.year, 1, 1, tzinfo=naive.tzinfo)
        return start <= moment < end if start < end else not end <= moment < start


def _duration(text: str) -> timedelta:
    hours, _, minutes = text.lstrip("+-").partition(":")
    duration = timedelta(hours=int(hours), minutes=int(minutes or 0))
    return -duration if text.startswith("-") else duration
