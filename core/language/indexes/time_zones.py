"""Time zones, in which indexes and filters read dates, and times without an offset.

The meaning of a name such as Europe/Berlin is in a database that differs between machines and changes with updates, so
two nodes could derive different entries (P15). Whoever reads a name first therefore resolves it, and passes on only
`TimeZone.text`: the name, a tilde and its transitions. Other zones spell out their rule, as the variable TZ does.
"""

import re
from calendar import monthrange
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime, timedelta, timezone
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from .zone_histories import ZoneHistory


TRANSITIONS_BYTES_MAX = 3_584
"""The size of a zone's transitions, which size limits of fields and index filters exclude. Gaza's take 2,500."""

ZONES_CACHED_MAX = 128
NAMES_CACHED_MAX = 1_024
"""More names than the database has, so that a node reads no file twice."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND = timedelta(seconds=1)
_FORMS = "a zone is UTC, a name such as Europe/Berlin, an offset (+05:30) or a rule such as CET-1CEST,M3.5.0,M10.5.0/3"

_OFFSET = re.compile(r"[+-](?:[01][0-9]|2[0-3])(?::?[0-5][0-9])?")
_ABBREVIATION = r"(?:[A-Za-z]{3,6}|<[-+0-9A-Za-z]{3,6}>)"
_OFFSET_WEST = r"([+-]?[01]?[0-9](?::[0-5][0-9])?)"
_CHANGE = r",M([1-9]|1[0-2])\.([1-5])\.([0-6])(?:/(-?[0-9]{1,2}(?::[0-5][0-9])?))?"
_RULE = re.compile(f"{_ABBREVIATION}{_OFFSET_WEST}{_ABBREVIATION}{_OFFSET_WEST}?{_CHANGE}{_CHANGE}")
_CONSTANT_RULE = re.compile(f"({_ABBREVIATION}){_OFFSET_WEST}")
_ZONE_NAME = r"[A-Z][-+\w]{0,19}(?:/[A-Z][-+\w]{0,19}){0,2}"
"""The name of a zone. The capitals keep out `localtime` and `right/`, and no dot leads out of the database."""
_NAMED = re.compile(rf"({_ZONE_NAME})(?:~([0-9a-f]{{8}}))?", re.ASCII)
_RESOLVED = re.compile(rf"({_ZONE_NAME})~([-\w]{{9,{TRANSITIONS_BYTES_MAX}}})", re.ASCII)


class ClockChange(NamedTuple):
    """A yearly change of the clocks on the `week`-th `weekday` of a month. Week 5 is the last, weekday 0 Sunday."""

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
    """A zone is `offset` east of UTC, plus `saving` between two yearly `changes`, after its `history` if it has one."""

    text: str
    offset: timedelta = timedelta()
    saving: timedelta = timedelta()
    changes: tuple[ClockChange, ...] = ()
    history: "ZoneHistory | None" = field(default=None, compare=False, repr=False)

    @staticmethod
    def parse(text: str) -> "TimeZone":
        """Parses UTC, an offset, a rule, or a name with or without its transitions. Raises ValueError."""
        if text == "UTC":
            return TimeZone(text)
        if _OFFSET.fullmatch(text):
            return TimeZone(text, _duration(f"{text[:3]}:{text[3:].lstrip(':')}"))
        if (zone := _parse_rule(text)) is not None:
            return zone
        if resolved := _RESOLVED.fullmatch(text):
            return _with_transitions(*resolved.groups())
        if (named := _NAMED.fullmatch(text)) is None:
            raise ValueError(_FORMS)
        zone = _from_database(named[1])
        if named[2] and zone.short_text != text:
            raise ValueError("the database of zones on this machine has other transitions: give only the name")
        return zone

    @property
    def short_text(self) -> str:
        """The zone's `text` with a digest in place of the transitions."""
        return f"{self.text.partition('~')[0]}~{self.history.digest}" if self.history else self.text

    @property
    def transitions_bytes(self) -> int:
        return len(self.text.partition("~")[2])

    @property
    def shift_max(self) -> timedelta:
        """The largest difference between two offsets of the zone."""
        offsets = [self.offset, self.offset + self.saving]
        if self.history:
            offsets += [min(self.history.offsets_s) * _SECOND, max(self.history.offsets_s) * _SECOND]
        return max(offsets) - min(offsets)

    def offset_at(self, moment: datetime) -> timedelta:
        """The zone's offset at a moment. Raises OverflowError near the years 1 and 9999."""
        if self.history and (offset_s := self.history.offset_at((moment - _EPOCH) // _SECOND)) is not None:
            return offset_s * _SECOND
        if not self.changes:
            return self.offset
        start, end = self.changes_in((moment.astimezone(UTC) + self.offset).year)
        is_saving = start <= moment < end if start < end else not end <= moment < start
        return self.offset + self.saving if is_saving else self.offset

    def changes_in(self, year: int) -> tuple[datetime, datetime]:
        """When the saving of the rule starts and ends."""
        new_year = datetime(year, 1, 1, tzinfo=UTC)
        start, end = (new_year + (each.since_new_year(year) - self.offset) for each in self.changes)
        return start, end - self.saving

    def localized(self, naive: datetime) -> datetime:
        """Adds the offset to a local time. One that occurs twice or never gets that before the change (PEP 495).

        >>> TimeZone.parse("CET-1CEST,M3.5.0,M10.5.0/3").localized(datetime(2026, 7, 1)).isoformat()
        '2026-07-01T00:00:00+02:00'
        """
        if self.history:
            local_s = (naive.replace(tzinfo=UTC) - _EPOCH) // _SECOND
            if (offset_s := self.history.offset_of_local(local_s)) is not None:
                return naive.replace(tzinfo=timezone(offset_s * _SECOND))
        is_saving = bool(self.changes) and self._is_saving(naive)
        return naive.replace(tzinfo=timezone(self.offset + self.saving if is_saving else self.offset))

    def _is_saving(self, naive: datetime) -> bool:
        start, end = (each.since_new_year(naive.year) for each in self.changes)
        # A change that skips times takes effect after them. Ireland saves a negative hour, so there it is the second.
        start += max(self.saving, timedelta())
        end += max(-self.saving, timedelta())
        moment = naive - datetime(naive.year, 1, 1, tzinfo=naive.tzinfo)
        return start <= moment < end if start < end else not end <= moment < start


def are_alike(zone: TimeZone | None, other: TimeZone | None) -> bool:
    """Whether an index with one zone serves a client that names the other, perhaps from another database."""
    return (zone and by_name(zone.text)) == (other and by_name(other.text))


def by_name(text: str) -> str:
    """A field or a filter without transitions. An update of the database must not make it another definition."""
    return _with_zones_as(text, lambda zone: zone.text.partition("~")[0])


def have_other_transitions(texts: Iterable[str], others: Iterable[str]) -> bool:
    """Whether the named zones in fields and filters differ from those in others. See `ZoneHistory.digest`."""
    own, other = ({abbreviated(zone[0]) for zone in _RESOLVED.finditer(" ".join(each))} for each in (texts, others))
    return own != other


def changed_zones(texts: Iterable[str]) -> list[str]:
    """The named zones in fields and filters for which the database of this machine has other transitions."""
    changed = set()
    for found in _RESOLVED.finditer(" ".join(texts)):
        with suppress(ValueError):  # it only looks like a zone, or the database lacks it
            if _with_transitions(*found.groups()).short_text != _from_database(found[1]).short_text:
                changed.add(found[1])
    return sorted(changed)


def abbreviated(text: str) -> str:
    """A field, a filter or a message with the short text of each zone: for people, and to compare definitions."""
    return _with_zones_as(text, lambda zone: zone.short_text)


def _with_zones_as(text: str, spell: Callable[[TimeZone], str]) -> str:
    def spelled(found: re.Match[str]) -> str:
        try:
            return spell(_with_transitions(*found.groups()))
        except ValueError:  # it only looks like a zone
            return found[0]

    return _RESOLVED.sub(spelled, text) if "~" in text else text


def _parse_rule(text: str) -> TimeZone | None:
    """Parses a TZ rule, or returns None. One without changes becomes an offset, which nodes of all releases read."""
    if rule := _CONSTANT_RULE.fullmatch(text):
        if not (offset := -_duration(rule[2])):
            return TimeZone("UTC")
        if rule[1].upper() in ("UTC", "GMT"):
            raise ValueError("people and the variable TZ give its sign opposite meanings: write +02:00 for the east")
        return TimeZone(timezone(offset).tzname(None).removeprefix("UTC"), offset)
    if (rule := _RULE.fullmatch(text)) is None:
        return None
    offset = -_duration(rule[1])
    saving = -_duration(rule[2]) - offset if rule[2] else timedelta(hours=1)
    changes = tuple(
        ClockChange(int(month), int(week), int(weekday), _duration(time or "2"))
        for month, week, weekday, time in (rule.groups()[2:6], rule.groups()[6:])
    )
    return TimeZone(text, offset, saving, changes)


def _rule_after(history: "ZoneHistory") -> TimeZone:
    if (rule := _parse_rule(history.rule)) is None:
        raise ValueError(f"its rule {history.rule[:60]!a} is of an unknown form: give an offset")
    return rule


@lru_cache(maxsize=ZONES_CACHED_MAX)
def _with_transitions(name: str, transitions: str) -> TimeZone:
    from .zone_histories import ZoneHistory  # an application without names of zones starts faster

    history = ZoneHistory.decode(transitions)
    return replace(_rule_after(history), text=f"{name}~{transitions}", history=history)


@lru_cache(maxsize=NAMES_CACHED_MAX)
def _from_database(name: str) -> TimeZone:
    from .zone_histories import read_history

    if (history := read_history(name)) is None:
        raise ValueError(_FORMS)
    rule = _rule_after(history)
    if history.moments_s:
        history = _trimmed(history, rule)
    return TimeZone.parse(f"{name}~{history.encode()}") if history.moments_s else rule


def _trimmed(history: "ZoneHistory", rule: TimeZone) -> "ZoneHistory":
    """Trims a history to be the same whether or not the zone's file lists the changes of its rule until 2037.

    It ends with the first few of these changes, so that the rule is never asked about the time at which it began.
    """
    listed = list(zip(history.moments_s, history.offsets_s[1:], strict=True))
    for _ in 3 * rule.changes:  # more than are kept
        listed.append(_next_change(rule, listed[-1][0]))
    before = [history.offsets_s[0], *(offset_s for _, offset_s in listed)]
    kept = [each for each, offset_s in zip(listed, before, strict=False) if each[1] != offset_s]  # real changes
    # Drops the last change while the rule predicts each of the last three from the one before it.
    while rule.changes and len(kept) > 3 and kept[-3:] == [_next_change(rule, at) for at, _ in kept[-4:-1]]:
        kept.pop()
    offsets_s = (before[0], *(offset_s for _, offset_s in kept))
    return replace(history, moments_s=tuple(at for at, _ in kept), offsets_s=offsets_s)


@lru_cache(maxsize=NAMES_CACHED_MAX)
def _next_change(rule: TimeZone, after_s: int) -> tuple[int, int]:
    """The moment of a rule's next change and the offset after it, in seconds."""
    after = _EPOCH + after_s * _SECOND
    moment = min(each for year in (after.year, after.year + 1) for each in rule.changes_in(year) if each > after)
    return (moment - _EPOCH) // _SECOND, rule.offset_at(moment) // _SECOND


def _duration(text: str) -> timedelta:
    hours, _, minutes = text.lstrip("+-").partition(":")
    duration = timedelta(hours=int(hours), minutes=int(minutes or 0))
    return -duration if text.startswith("-") else duration
