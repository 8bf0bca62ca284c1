"""A field of a declared index, and its notation, such as "total:number", in all interfaces, the catalog and backups.

See docs/guide/indexes.md. Functions raise InvalidRequest.
"""

import dataclasses
import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from ringhold.api.errors import InvalidRequest, Reason

from ..documents.json_texts import is_strict, is_too_deep
from ..values.paths import (
    NAME,
    PATH,
    PATH_BYTES_MAX,
    Path,
    position_of,
    unescaped,
    why_no_path,
    why_other_notation,
    written_names,
)
from .conversions import Conversion
from .time_zones import TRANSITIONS_BYTES_MAX, TimeZone, by_name

FIELD_BYTES_MAX = 1_024
RESOLVED_FIELD_BYTES_MAX = FIELD_BYTES_MAX + TRANSITIONS_BYTES_MAX
EARLIER_NAMES_MAX = 8

NO_VALUE = re.compile(r'null|(\{"[^"]*": ?)*\{\}+')
"""Defaults that give no value. A collection sends an empty object for a default that only its model can compute."""

_UNTIL_COLON = re.compile(r"(?:[^:\\]|\\.?)*", re.DOTALL)
_OPTION = re.compile(rf":(?:zone|(?:({PATH.pattern}?)\.)??(was|default))=")
_ZONE = re.compile(r"(?:[^:]|:(?=[0-9]{2}))*")


@dataclass(frozen=True, slots=True)
class PathStep:
    """One name of a path, with its escapes. If a record lacks it and all `earlier` names, the JSON `default` counts."""

    name: str
    earlier: tuple[str, ...] = ()
    default: str | None = None
    member_names: tuple[str, ...] = dataclasses.field(init=False, repr=False, compare=False)
    """The names as records have them, in the order in which they are tried. Planning asks for them very often."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "member_names", tuple(map(unescaped, (self.name, *self.earlier))))

    @property
    def position(self) -> int | None:
        """The array position that the step names, if any. A step with earlier names can only be an object's member."""
        return None if self.earlier else position_of(self.name)


@dataclass(frozen=True, slots=True)
class IndexField:
    """A field of JSON records. `zone` is that of times without one. Only `parse` checks it."""

    steps: tuple[PathStep, ...]
    conversion: Conversion | None = None
    zone: TimeZone | None = None

    @classmethod
    def parse(cls, text: str) -> Self:
        """The inverse of `str`.

        >>> IndexField.parse("order.total:number:was=sum:default=0").steps[-1]
        PathStep(name='total', earlier=('sum',), default='0')
        """
        _check_size(text, TRANSITIONS_BYTES_MAX if ":zone=" in text else 0)
        path, rest = _split(_UNTIL_COLON, text)
        field = cls(parse_path(path))
        if rest and not _OPTION.match(rest):
            conversion, rest = _split(_UNTIL_COLON, rest[1:])
            if conversion not in tuple(Conversion):
                raise invalid_definition(
                    f"there is no conversion {conversion[:40]!a}: use one of {', '.join(Conversion)}"
                )
            field = replace(field, conversion=Conversion(conversion))
        while rest:
            if (option := _OPTION.match(rest)) is None:
                raise invalid_definition(f"{rest[:40]!a} is no option of a field: use :default=, :was= or :zone=")
            parent, kind = option.groups()
            rest = rest[option.end() :]
            if kind == "default":
                default, rest = _split_json(rest)
                field = field.with_default(field.depth_of(parent), default)
            elif kind == "was":
                name, rest = _split(_UNTIL_COLON, rest)
                field = field.with_earlier_name(field.depth_of(parent), name)
            else:
                zone, rest = _split(_ZONE, rest)
                field = field.with_zone(zone)
        if field.zone is None:
            _check_size(text, 0)
        else:  # other nodes get the zone in another spelling
            _check_size(str(field), field.zone.transitions_bytes)
        return field

    def __str__(self) -> str:
        parts = [self.path]
        if self.conversion:
            parts.append(self.conversion)
        if self.zone:
            parts.append(f"zone={self.zone.text}")
        for depth, step in enumerate(self.steps, 1):
            parent = "".join(f"{each.name}." for each in self.steps[:depth]) if depth < len(self.steps) else ""
            parts += [f"{parent}was={name}" for name in step.earlier]
            if step.default is not None:
                parts.append(f"{parent}default={step.default}")
        return ":".join(parts)

    @property
    def path(self) -> str:
        return ".".join(step.name for step in self.steps)

    @property
    def is_caseless(self) -> bool:
        """Whether strings are folded. Numbers and booleans are indexed as in any other field."""
        return self.conversion is Conversion.CASELESS

    @property
    def is_words(self) -> bool:
        return self.conversion is Conversion.WORDS

    @property
    def is_typed(self) -> bool:
        """Whether all values have the type of the conversion."""
        return self.conversion not in (None, Conversion.CASELESS, Conversion.WORDS)

    @property
    def has_positions(self) -> bool:
        """Whether a step may be an array position. The first can't, because a record is an object."""
        return any(step.position is not None for step in self.steps[1:])

    @property
    def has_substitutes(self) -> bool:
        return any(step.earlier or step.default is not None for step in self.steps)

    @property
    def needs_latest_rules(self) -> bool:
        return self.has_substitutes or self.is_caseless or self.is_words or self.zone is not None or "\\" in self.path

    def check_notation(self) -> None:
        """Refuses a JSONPath or jq path in a new index. Stored definitions may have one: 0.2.0 accepted them."""
        if problem := why_other_notation(self.path):
            raise invalid_definition(problem)

    def check_has_value(self) -> None:
        """Refuses `:words` in the field of a sort or an aggregate."""
        if self.is_words:
            raise invalid_definition(f"{self.path}:words is only for an index that serves $words: name {self.path}")

    def depth_of(self, parent: str | None) -> int:
        if parent is None:
            return len(self.steps) - 1
        if not self.path.startswith(f"{parent}."):
            raise invalid_definition(f"an option names {parent[:40]!a}, which is no object on the path {self.path!a}")
        return len(written_names(parent)) - 1

    def with_default(self, depth: int, default: str) -> Self:
        if self.steps[depth].default is not None:
            raise invalid_definition(f"the field {self.path!a} has two defaults")
        return self._with_step(depth, replace(self.steps[depth], default=default))

    def with_earlier_name(self, depth: int, name: str) -> Self:
        step = self.steps[depth]
        if not NAME.fullmatch(name):
            raise invalid_definition("was= takes one name in the same object, as in a.b:was=old_b:a.was=old_a")
        if len(step.earlier) >= EARLIER_NAMES_MAX:
            raise invalid_definition(f"a field has at most {EARLIER_NAMES_MAX} earlier names")
        return self._with_step(depth, replace(step, earlier=(*step.earlier, name)))

    def _with_step(self, depth: int, step: PathStep) -> Self:
        return replace(self, steps=(*self.steps[:depth], step, *self.steps[depth + 1 :]))

    def with_zone(self, text: str) -> Self:
        if self.conversion is not Conversion.DATETIME or self.zone is not None:
            raise invalid_definition("a zone stands once, after :datetime, as in created:datetime:zone=UTC")
        return replace(self, zone=parse_zone(text))


def _check_size(text: str, transitions_bytes: int) -> None:
    if len(text.encode(errors="replace")) - transitions_bytes > FIELD_BYTES_MAX:
        raise invalid_definition(f"a path has at most {PATH_BYTES_MAX} bytes, and with options {FIELD_BYTES_MAX}")


def parse_zone(text: str) -> TimeZone:
    try:
        return TimeZone.parse(text)
    except ValueError as error:
        raise invalid_definition(f"the zone {text[:40]!a} is invalid: {error}") from None


def parse_path(path: str) -> tuple[PathStep, ...]:
    if problem := why_no_path(path):
        raise invalid_definition(problem)
    return tuple(map(PathStep, written_names(path)))


def split_field_list(text: str, count_max: int) -> list[str]:
    """Splits at the commas that are not within a default or a zone. Of too many fields, it returns one too many.

    >>> split_field_list('a:default=[1,2], b:default=",",c', 4)
    ['a:default=[1,2]', 'b:default=","', 'c']
    """
    fields = [""]
    while text and len(fields) <= count_max and len(fields[-1]) <= FIELD_BYTES_MAX:
        part = text[0]
        if fields[-1].endswith((":default=", ".default=")):
            part, _ = _split_json(text[:FIELD_BYTES_MAX])
        is_in_zone = ":zone=" in fields[-1] and re.match(r",M[0-9]+\.[0-9]\.", text)
        if part == "," and not is_in_zone:
            fields.append("")
        else:
            fields[-1] += part
        text = text[len(part) : (count_max + 1) * FIELD_BYTES_MAX]
    if "~" in fields[-1]:  # a field with transitions may be longer, so `parse` would not notice that it is cut
        _check_size(fields[-1], 0)
    return [each if len(each) > FIELD_BYTES_MAX else each.strip() for each in fields]


def _split(pattern: re.Pattern[str], text: str) -> tuple[str, str]:
    found = pattern.match(text)
    assert found is not None, "the patterns also match an empty text"
    return found[0], text[found.end() :]


def _split_json(text: str) -> tuple[str, str]:
    """The JSON at the start of a string, and the rest. A default is read like a masked record, so it has no U+0000."""
    problem = 'a default is JSON on one line and without \\u0000, such as 0, false or "new" with its quotes'
    try:
        _, end = json.JSONDecoder(parse_int=str).raw_decode(text)
        default = text[:end].encode()
    except ValueError, RecursionError:
        raise invalid_definition(problem) from None
    if is_too_deep(default) or not is_strict(default) or re.search(rb"[\t\r\n]|\\u0000", default):
        raise invalid_definition(problem)
    return text[:end], text[end:]


def invalid_definition(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.INDEX_DEFINITION_INVALID, message)


class OrderReading(NamedTuple):
    """How the nodes have read a field of an order. `QueryResponse.order_readings` has each as a JSON array.

    `zone` is apart from `field` and has no transitions, because a client may have another database of zones. Unless
    the reading `may_lack_value`, no match is placed as null for lack of the model's default or earlier name.
    """

    field: str
    zone: str
    may_lack_value: bool

    @classmethod
    def of(cls, field: IndexField, *, may_lack_value: bool) -> Self:
        return cls(str(replace(field, zone=None)), by_name(field.zone.text) if field.zone else "", may_lack_value)

    @classmethod
    def parse(cls, text: str) -> Self:
        return cls(*json.loads(text))

    def __str__(self) -> str:
        return json.dumps(self)


def order_readings(fields: Sequence[IndexField], places: Iterable[int]) -> list[OrderReading]:
    """The readings of some of an index's fields.

    An index serves only filters that need a value in its first field. So a plain one misplaces nothing, and is omitted.
    """
    return [
        OrderReading.of(fields[at], may_lack_value=may_lack_value)
        for at in places
        if (may_lack_value := at > 0 or fields[at].has_substitutes) or fields[at].is_typed
    ]


def own_path(field: IndexField) -> Path:
    """The path of a field by its present names."""
    return tuple([step.member_names[0] for step in field.steps])
