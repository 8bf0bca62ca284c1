"""Random documents and filters, from so few names and values that most filters match some documents and not all.

They have Python's types. MongoDB gets them as BSON, and Ringhold as JSON, in which decimals, times and UUIDs are text.
Nothing is drawn that docs/reference/query-language.md lists as a difference.
"""

import re
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from random import Random
from uuid import UUID

from bson import Decimal128

NAMES = ("a", "b", "0")
NUMBERS = (-3, 0, 1, 1.0, 2, 2.5, 7, -0.25, 2**53 + 1, 2**62)
"""Their floats have the same value as their digits."""
TEXTS = ("", "a", "ab", "abc", "B", "b", "1", "ö", "\uffff", "😀", "a\0b", "a\nb", "ab\n", "a\vb")
PRICES = tuple(map(Decimal, ("0", "0.10", "0.1", "9.99", "10.00", "-5", "100", "12345678901234567.89")))
TIMES = tuple(
    (datetime(2026, 1, 31, 23, tzinfo=UTC) + timedelta(minutes=minutes)).astimezone(timezone(timedelta(hours=hours)))
    for minutes in (0, 1, 90)
    for hours in (0, 2, -11)
)
UUIDS = tuple(UUID(int=each << 120) for each in (1, 0xA0, 0xFF))
SCALARS = (*NUMBERS, *TEXTS, True, False, None)

TYPED_FIELDS = {
    "number": NUMBERS,
    "text": TEXTS,
    "mixed": SCALARS,
    "price": PRICES,
    "time": TIMES,
    "uuid": UUIDS,
}
"""Fields with one value, which an index can take."""
LIST_FIELDS = {"numbers": NUMBERS, "texts": TEXTS, "prices": PRICES}
ITEM_FIELDS = {"number": NUMBERS, "text": TEXTS}
OPERATORS = (
    "$eq",
    "$ne",
    "$lt",
    "$lte",
    "$gt",
    "$gte",
    "$in",
    "$nin",
    "$all",
    "$exists",
    "$prefix",
    "$not",
    "$elemMatch",
    "$size",
    "$type",
    "$regex",
)
TYPES = ("double", "string", "object", "array", "bool", "null", "int", "long", "number", 2, 16, ["null", "array"])
PATTERNS = (
    *(
        "",
        "a",
        "^a",
        "^ab",
        "^ab?$",
        "^a|b",
        "b$",
        r"b\Z",
        r"b\z",
        "^.$",
        "a.b",
        "^b",
        r"a\sb",
        r"^\S+$",
        r"\w\b",
        r"^\W",
    ),
    *(
        "Ö",
        r"^\pL{1,2}$",
        "[^a-b]",
        "[[:upper:]]",
        "a b # c",
        "(?i)^b",
        "(?-i:a)B",
        r"\Qa\E+",
        r"\x{1F600}",
        "(^|a)(b|$)",
    ),
)
PATHS = {**TYPED_FIELDS, **LIST_FIELDS, "items.number": NUMBERS, "items.text": TEXTS, "inner.number": NUMBERS}


def any_value(random: Random, depth: int = 3):
    kind = random.random() if depth else 0
    if kind < 0.45:
        return random.choice((1, 2, "a", None) if random.random() < 0.6 else SCALARS)
    if kind < 0.75:
        return [any_value(random, depth - 1) for _ in range(random.randrange(4))]
    return {name: any_value(random, depth - 1) for name in NAMES if random.random() < 0.5}


def document(random: Random) -> dict:
    fields = {name: any_value(random) for name in ("a", "b")}
    fields |= {name: random.choice(values) for name, values in TYPED_FIELDS.items()}
    fields |= {name: random.choices(values, k=random.randrange(4)) for name, values in LIST_FIELDS.items()}
    fields["items"] = [_item(random) for _ in range(random.randrange(4))]
    fields["inner"] = _item(random)
    return {name: None if random.random() < 0.05 else value for name, value in fields.items() if random.random() < 0.9}


def _item(random: Random) -> dict:
    fields = {name: random.choice(values) for name, values in ITEM_FIELDS.items()}
    return {name: value for name, value in fields.items() if random.random() < 0.85}


def any_filter(random: Random, depth: int = 2, paths=None) -> dict:
    drawn = {}
    for _ in range(random.choice((1, 1, 2))):
        if depth and random.random() < 0.2:
            parts = [any_filter(random, depth - 1, paths) for _ in range(random.randint(1, 3))]
            drawn[random.choice(("$and", "$or", "$or", "$nor"))] = parts
        elif paths is None and random.random() < 0.1:
            drawn["items"] = {"$elemMatch": any_filter(random, max(0, depth - 1), ITEM_FIELDS)}
        elif paths == {} or (paths is None and random.random() < 0.4):
            names = random.choices((*NAMES, "1"), weights=(4, 4, 2, 1), k=random.randrange(3))
            drawn[".".join([random.choice("ab"), *names])] = condition(random, None, depth)
        else:
            path, values = random.choice(list((paths or PATHS).items()))
            drawn[path] = condition(random, values, depth)
    return drawn


def condition(random: Random, values, depth: int):
    """For a field that has these `values`, or any JSON if there are none."""
    if random.random() < 0.25:
        return _operand(random, values)
    return operators(random, values, depth)


def operators(random: Random, values, depth: int) -> dict:
    drawn = {}
    for _ in range(random.choice((1, 1, 2))):
        name = random.choice(OPERATORS)
        if name in ("$eq", "$ne"):
            drawn[name] = _operand(random, values)
        elif name in ("$in", "$nin", "$all"):
            drawn[name] = [_operand(random, values) for _ in range(random.choice((0, 1, 2, 2, 3)))]
        elif name == "$exists":
            drawn[name] = random.random() < 0.5
        elif name == "$prefix" and values in (None, TEXTS, SCALARS):
            drawn[name] = random.choice([each for each in TEXTS if "\0" not in each])
        elif name in ("$size", "$type", "$regex"):
            drawn |= _later_operator(random, name, values)
        elif name == "$elemMatch" and depth and values is None and random.random() < 0.5:
            drawn[name] = any_filter(random, depth - 1, {})
        elif name in ("$not", "$elemMatch") and depth:
            drawn[name] = operators(random, values, depth - 1)
        else:
            bounds = [each for each in values or SCALARS if each is not None and not isinstance(each, bool)]
            drawn[name if name[1] in "lg" else "$gte"] = random.choice(bounds)
    if "$prefix" in drawn:  # MongoDB gets that as a `$regex`
        return {name: each for name, each in drawn.items() if name not in ("$regex", "$options")}
    return drawn


def _later_operator(random: Random, name: str, values) -> dict:
    if name == "$size" or values in (PRICES, TIMES, UUIDS):  # these are texts only to Ringhold
        return {"$size": random.randrange(4)}
    if name == "$type":
        return {name: random.choice(TYPES)}
    if random.random() < 0.6:
        return {name: random.choice(PATTERNS), "$options": "".join(random.sample("imsx", random.randrange(3)))}
    pattern = re.compile(random.choice(("^a", "b$", "^[a-z]+$", "a.b")), random.choice((0, re.IGNORECASE, re.DOTALL)))
    return random.choice(({"$not": pattern}, {"$in": [pattern, 1]}, {"$nin": [pattern]}, {"$all": [pattern]}))


def _operand(random: Random, values):
    if values is None:
        return any_value(random, random.choice((0, 0, 0, 1, 2)))
    kind = random.random()
    if kind < 0.1:
        return None
    return random.choices(values, k=random.randrange(3)) if kind < 0.15 else random.choice(values)


def as_bson(value):
    """A document or a filter for MongoDB."""
    if isinstance(value, dict):
        converted = {name: as_bson(member) for name, member in value.items() if name != "$prefix"}
        return converted | ({"$regex": "^" + re.escape(value["$prefix"])} if "$prefix" in value else {})
    if isinstance(value, list):
        return [as_bson(each) for each in value]
    return Decimal128(value) if isinstance(value, Decimal) else value
