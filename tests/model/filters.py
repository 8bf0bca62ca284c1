"""What a filter means by the rules of MongoDB, and random filters. It imports nothing of the product, and is not fast.

A filter is plain JSON here: a dict, or its text. Operands in Extended JSON stay dicts.
"""

import json
import random
import re
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from itertools import dropwhile, groupby
from operator import ge, gt, le, lt
from typing import Any, NamedTuple
from unicodedata import category, normalize
from uuid import UUID

from ringhold.api.client._core.wire import CheckedFilter

ABSENT = object()
ANY_ZONE = "any"
"""With this `$zone`, every comparison with a stored time without an offset holds."""
ORDERS = {"$lt": lt, "$lte": le, "$gt": gt, "$gte": ge}
TYPED = ("$date", "$numberDecimal", "$uuid", "$caseless")
LOGICAL = {"$and": all, "$or": any, "$nor": lambda results: not any(results)}
TYPES = {
    "string": str,
    "object": dict,
    "array": list,
    "bool": bool,
    "null": type(None),
    "double": Decimal,
    "number": Decimal,
}

NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?")
DAY = re.compile(r"\d{4}-\d\d-\d\d")
MOMENT = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:\d\d)")
HEX_UUID = re.compile(r"[0-9a-f]{32}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


def exact(text: bytes | str) -> Any:
    """JSON whose numbers keep their digits. Raises ValueError."""
    return json.loads(text, parse_float=Decimal, parse_constant=Decimal)


def folded(text: str) -> str:
    """Definition D146 of the Unicode Standard."""
    return normalize("NFKD", normalize("NFKD", normalize("NFD", text).casefold()).casefold())


def matches(wanted: dict[str, Any] | str | None, value: bytes) -> bool:
    """Whether the value of a record matches. Without a filter, or with an empty one, every value does."""
    written = exact(wanted if isinstance(wanted, str) else json.dumps(wanted or {}))
    if not written:
        return True
    try:
        document = exact(value)
    except ValueError:
        return False
    return isinstance(document, dict) and holds(written, document)


def outcome(written: dict[str, Any], value: bytes) -> bool | None:
    """Whether a record matches the filter of a call. None if that depends on a stored time without an offset."""

    def assuming(is_favorable: bool) -> bool:
        def change(operand: Any, _path: str, is_negated: bool) -> Any:
            is_open = is_moment(operand) and "$zone" not in operand
            return operand | {"$zone": ANY_ZONE} if is_open and is_negated != is_favorable else operand

        return matches(with_operands(written, change), value)

    return result if (result := assuming(True)) == assuming(False) else None


def borrowing(written: dict[str, Any], numbers: Sequence[str], zones: dict[str, str]) -> dict[str, Any]:
    """The filter as it is read if indexes declare `:number` for some paths, and an offset as the zone of others."""

    def change(operand: Any, path: str, _is_negated: bool) -> Any:
        if type(operand) in (int, float) and path in numbers:
            return {"$numberDecimal": str(operand)}
        return {"$zone": zones[path]} | operand if is_moment(operand) and path in zones else operand

    return with_operands(written, change)


def is_moment(operand: Any) -> bool:
    return isinstance(operand, dict) and "$date" in operand and not DAY.fullmatch(operand["$date"])


def with_operands(written: Any, change: Callable[[Any, str, bool], Any], path: str = "", negated: bool = False) -> Any:
    """A filter with `change(operand, its path, whether it is negated)` in place of each single operand."""
    if isinstance(written, list):
        return [with_operands(each, change, path, negated) for each in written]
    if not isinstance(written, dict) or written.keys() & TYPED:
        return change(written, path, negated)
    changed = dict(written)
    for name in written.keys() - {"$size", "$type", "$exists", "$words"}:
        inner = path if name.startswith("$") else f"{path}.{name}".lstrip(".")
        changed[name] = with_operands(
            written[name], change, inner, negated != (name in ("$ne", "$nin", "$not", "$nor"))
        )
    return changed


def holds(written: dict[str, Any], document: Any) -> bool:
    return all(
        LOGICAL[name](holds(each, document) for each in condition)
        if name in LOGICAL
        else meets(reached(document, name.split(".")), condition, unwinds=True)
        for name, condition in written.items()
    )


class AtPosition(list[Any]):
    """An array that a path names by its position in another. As in MongoDB, it does not stand for its elements."""


def reached(found: Any, path: Sequence[str]) -> list[Any]:
    """The values at the end of a path. An array on the way stands for its objects, and has positions as names."""
    if not path:
        return [found]
    if isinstance(found, dict):
        return reached(found[path[0]], path[1:]) if path[0] in found else [ABSENT]
    if not isinstance(found, list):
        return [ABSENT]
    ends = [end for element in found if isinstance(element, dict) for end in reached(element, path)]
    for position, element in enumerate(found):
        if str(position) == path[0] and (len(path) == 1 or isinstance(element, dict | list)):
            ends += (
                [AtPosition(element)] if len(path) == 1 and isinstance(element, list) else reached(element, path[1:])
            )
    return ends


def is_operators(condition: Any) -> bool:
    return isinstance(condition, dict) and any(name[:1] == "$" and name not in (*TYPED, "$zone") for name in condition)


def meets(ends: list[Any], condition: Any, *, unwinds: bool) -> bool:
    """Each operator may be met by another value. With `unwinds` an array also stands for its elements."""
    operators = condition if is_operators(condition) else {"$eq": condition}
    return all(meets_operator(ends, name, operand, unwinds=unwinds) for name, operand in operators.items())


def meets_operator(ends: list[Any], name: str, operand: Any, *, unwinds: bool) -> bool:
    values = ends + [element for end in ends if unwinds and type(end) is list for element in end]
    if name in ORDERS:
        if any(is_assumed(each, operand) for each in values):
            return True
        return any(pair is not None and ORDERS[name](*pair) for pair in (comparable(it, operand) for it in values))
    rules = {
        "$eq": lambda: any(is_equal(each, operand) or (operand is None and each is ABSENT) for each in values),
        "$ne": lambda: not meets(ends, {"$eq": operand}, unwinds=unwinds),
        "$in": lambda: any(meets(ends, {"$eq": each}, unwinds=unwinds) for each in operand),
        "$nin": lambda: not meets(ends, {"$in": operand}, unwinds=unwinds),
        "$all": lambda: bool(operand) and all(meets(ends, each, unwinds=unwinds) for each in operand),
        "$not": lambda: not meets(ends, operand, unwinds=unwinds),
        "$exists": lambda: any(each is not ABSENT for each in ends) == operand,
        "$prefix": lambda: any(pair and str.startswith(*pair) for pair in (comparable(it, operand) for it in values)),
        "$size": lambda: any(isinstance(end, list) and len(end) == operand for end in ends),
        "$type": lambda: any(has_type(each, operand) for each in values),
        "$regex": lambda: any(isinstance(each, str) and re.search(operand, each, re.ASCII) for each in values),
        "$words": lambda: (
            words_of(operand) <= {it for each in values if isinstance(each, str) for it in words_of(each)}
        ),
        "$elemMatch": lambda: any(is_wanted(each, operand) for end in ends if isinstance(end, list) for each in end),
    }
    return bool(rules[name]())


def words_of(text: str) -> set[str]:
    """It knows only the common ideographs, and the characters that Unicode 14 and this Python agree on."""

    def runs(text: str) -> list[str]:
        spaced = re.sub("[\u3400-\u9fff]", r" \g<0> ", text)
        return ["".join(run) for is_part, run in groupby(spaced, lambda each: category(each)[0] in "LNM") if is_part]

    found = ["".join(dropwhile(lambda it: category(it)[0] == "M", run)) for run in runs(folded(" ".join(runs(text))))]
    return set(found) - {""}


def has_type(value: Any, wanted: str | list[str]) -> bool:
    if isinstance(wanted, list):
        return any(has_type(value, each) for each in wanted)
    if type(value) is int:
        return wanted in (
            "number",
            "int" if -(2**31) <= value < 2**31 else "long" if -(2**63) <= value < 2**63 else "double",
        )
    return isinstance(value, TYPES.get(wanted, ()))


def is_wanted(element: Any, condition: dict[str, Any]) -> bool:
    """Whether one element meets an `$elemMatch`. To a filter, an array is an object with positions as names."""
    if is_operators(condition) and not condition.keys() & LOGICAL:
        return meets([element], condition, unwinds=False)
    if isinstance(element, list):
        element = {str(position): each for position, each in enumerate(element)}
    return isinstance(element, dict) and holds(condition, element)


def is_equal(value: Any, operand: Any) -> bool:
    if isinstance(operand, list):
        return isinstance(value, list) and len(value) == len(operand) and all(map(is_equal, value, operand))
    if isinstance(operand, dict) and not operand.keys() & TYPED:
        has_names = isinstance(value, dict) and value.keys() == operand.keys()
        return has_names and all(is_equal(value[name], operand[name]) for name in operand)
    if isinstance(operand, bool | None):
        return value is operand
    return is_assumed(value, operand) or ((pair := comparable(value, operand)) is not None and pair[0] == pair[1])


def is_assumed(value: Any, operand: Any) -> bool:
    return is_moment(operand) and operand.get("$zone") == ANY_ZONE and moment_of(f"{value}Z") is not None


def comparable(value: Any, operand: Any) -> tuple[Any, Any] | None:
    """Both in the type of the operand; None if the value has no such form."""
    match operand:
        case {"$numberDecimal": text}:
            is_spelled = isinstance(value, str) and NUMBER.fullmatch(value)
            return comparable(Decimal(value) if is_spelled else value, Decimal(text))
        case {"$caseless": text}:
            return (folded(value), folded(text)) if isinstance(value, str) else None
        case {"$uuid": text}:
            return (UUID(value), UUID(text)) if isinstance(value, str) and HEX_UUID.fullmatch(value) else None
        case {"$date": text} if DAY.fullmatch(text):  # a time without an offset is on the day that it names
            moment = moment_of(value) or moment_of(f"{value}Z")
            return moment and (moment.date(), date.fromisoformat(text))
        case {"$date": text}:
            moment = moment_of(value) or moment_of(f"{value}{operand.get('$zone', '')}")
            return moment and (moment, moment_of(text))
        case str():
            return (value, operand) if isinstance(value, str) else None
    is_number = type(value) is int or (isinstance(value, Decimal) and not value.is_nan())
    return (value, operand) if is_number else None


def moment_of(value: Any) -> datetime | None:
    """In UTC. A day stands for its midnight."""
    if isinstance(value, str) and DAY.fullmatch(value):
        value += "T00:00Z"
    return datetime.fromisoformat(value).astimezone(UTC) if isinstance(value, str) and MOMENT.fullmatch(value) else None


class Vocabulary(NamedTuple):
    """What random filters are made of. `bounds` are the operands that have an order, `others` those without."""

    paths: Sequence[str] = ("u", "u", "n", "n", "t", "t.0", "o", "o.x", "o.x", "o.y", "o.1.x", "missing")
    inner_paths: Sequence[str] = ("x", "y")
    """Those within the elements of arrays."""
    bounds: Sequence[Any] = ("a", "a", "ab", "b", "2", 1, 1, 2, 2.5, -1, {"$numberDecimal": "2.0"}, {"$caseless": "A"})
    others: Sequence[Any] = (None, None, True, [], ["a", "b"], {"x": 1})
    prefixes: Sequence[Any] = ("a", "ab", "", {"$caseless": "A"})
    patterns: Sequence[str] = ()
    """With some, filters also have `$regex`, `$size` and `$type`."""
    searches: Sequence[str] = ()
    """With some, filters also have `$words`."""


PATTERNS = ("^a", "^ab?$", "^a.", "b", "(?i)A", r"\d|b$", "^[^a]*$", "")
SEARCHES = ("a", "A", "ab", "b", "b, a", "2")
MODEL_VOCABULARY = Vocabulary(patterns=PATTERNS, searches=SEARCHES)
"""It fits the documents of worlds.py."""


def draw_filter(dice: random.Random, words: Vocabulary = MODEL_VOCABULARY, depth: int = 2) -> dict[str, Any]:
    """A valid filter that is not empty. Most are simple, so that many records match."""
    written: dict[str, Any] = {}
    for _ in range(dice.choice((1, 1, 1, 2))):
        if depth and dice.random() < 0.25:
            parts = [draw_filter(dice, words, depth - 1) for _ in range(dice.randint(1, 3))]
            written[dice.choice(("$and", "$or", "$or", "$nor"))] = parts
        else:
            is_plain = dice.random() < 0.3
            written[dice.choice(words.paths)] = (
                draw_operand(dice, words) if is_plain else draw_operators(dice, words, depth)
            )
    return written


def draw_operand(dice: random.Random, words: Vocabulary) -> Any:
    return dice.choice(words.bounds if dice.random() < 0.7 else words.others)


def draw_operators(dice: random.Random, words: Vocabulary, depth: int) -> dict[str, Any]:
    """One or two operators for a field."""

    def operands(most: int) -> list[Any]:
        return [draw_operand(dice, words) for _ in range(dice.randint(0, most))]

    def element() -> dict[str, Any]:
        if dice.random() < 0.5:
            return draw_operators(dice, words, 0)
        return draw_filter(dice, words._replace(paths=words.inner_paths), depth - 1)

    draws = {
        **dict.fromkeys(ORDERS, lambda: dice.choice(words.bounds)),
        **dict.fromkeys(("$eq", "$ne"), lambda: draw_operand(dice, words)),
        **dict.fromkeys(("$in", "$nin"), lambda: operands(4)),
        "$all": lambda: operands(2),
        "$exists": lambda: dice.random() < 0.5,
        "$prefix": lambda: dice.choice(words.prefixes),
    }
    if depth:
        draws |= {"$not": lambda: draw_operators(dice, words, depth - 1), "$elemMatch": element}
    drawn = {name: draws[name]() for name in dice.sample(list(draws), dice.choice((1, 1, 1, 2)))}
    own_dice = random.Random(repr([drawn, "$words"]))  # the recorded seeds keep their other draws
    if words.searches and own_dice.random() < 0.15:
        return dict([*list(drawn.items())[1:], ("$words", own_dice.choice(words.searches))])
    return with_later_operator(drawn, words.patterns) if words.patterns else drawn


def with_later_operator(drawn: dict[str, Any], patterns: Sequence[str]) -> dict[str, Any]:
    """It has dice of its own, so that the recorded seeds keep their other draws."""
    dice = random.Random(repr(drawn))
    if dice.random() < 0.7:
        return drawn
    types = [*TYPES, "int", "long", ["string", "int"]]
    later = [("$regex", dice.choice(patterns))] * 2 + [("$size", dice.randrange(3)), ("$type", dice.choice(types))]
    return dict([*list(drawn.items())[1:], dice.choice(later)])


def maybe_filter(dice: random.Random, chance: float = 0.4, words: Vocabulary = MODEL_VOCABULARY) -> str | None:
    """The text of a random filter, or None. Calls of the model test keep it as text, which can be hashed."""
    return json.dumps(draw_filter(dice, words), separators=(",", ":")) if dice.random() < chance else None


def as_meant(text: str | None) -> Any:
    """A drawn filter negates fields of the wrong type on purpose, which a bulk write would refuse as a mistake."""
    return None if text is None else CheckedFilter(text)
