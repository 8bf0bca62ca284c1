"""Random index definitions of all kinds and rules, and records that have their fields."""

from contextlib import suppress
from random import Random

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.indexes.index_definitions import FIRST_RULES, SIGNED_RULES, IndexDefinition

FIELDS = (
    *("a", "b", "c") * 3,
    *("o.a", "o.b", "o.o.a", "a.0", "o.0.a", "a.b"),
    *("a:caseless", "o.a:caseless", "n:number", "a:number", "t:datetime", "t:datetime:zone=UTC"),
    *("x:was=a", "b:was=c:default=7", "c:default=[1,2]", 'o.a:default="d"', 'x.a:x.was=o:x.default={"a":1}'),
)
FILTERS = ('{"a": 1}', '{"b": {"$gt": 0}}', '{"c": null}', '{"a": {"$ne": 1}}', '{"o.a": {"$exists": true}}')
SCALARS = (
    *("0", "1", "1", "1.0", "100", "0.050", "-3", "-0", "1e2", "true", "false", "null"),
    *('""', '"a"', '"A"', '"i"', '"Straße"', '"[1],[2]"', '"12"', r'"\u0000\u0001"', r'"\u0061\""'),
)
ODD_VALUES = ("NaN", "1e9999", r'"\ud83d"', "9" * 50, f'"{"é" * 100}"', f'"{"x" * 1_023}"', "[" * 65 + "]" * 65)
TYPED_VALUES = {
    "n": ('"19.90"', '"007"', "5", '"1."', '".5"', '"-2"', '"NaN"', '["1", 1]'),
    "t": ('"2026-01-31T12:00:00Z"', '"2026-01-31 12:00:00.5+01:00"', '"2026-01-31T12:00"', '"2026-01-31T12:00+01"'),
}


def random_definition(rng: Random, name: str) -> IndexDefinition:
    while True:
        rules = rng.randint(FIRST_RULES, SIGNED_RULES)
        signs = "+-" if rules == SIGNED_RULES else [""]
        fields = [rng.choice(signs) + each for each in rng.sample(FIELDS, rng.choice((1, 1, 2, 3)))]
        filter_text = rng.choice(FILTERS) if rng.random() < 0.2 else ""
        with suppress(InvalidRequest):  # a field twice, or a feature that the rules lack
            return IndexDefinition.parse(name, b"", fields, rng.random() < 0.2, rules, filter_text)


def random_record(rng: Random) -> bytes:
    text = _random_object(rng, depth=2).encode()
    if rng.random() < 0.05:
        return rng.choice((b"", b"[1]", b" " + text, b"\xef\xbb\xbf" + text, text[:-1], b'{"z":"\xff",' + text[1:]))
    return text


def _random_object(rng: Random, depth: int) -> str:
    members = {name: _random_value(rng, depth) for name in "abc"}
    members |= {name: rng.choice(values) for name, values in TYPED_VALUES.items()}
    members["o"] = _random_object(rng, depth - 1) if depth and rng.random() < 0.8 else _random_value(rng, depth)
    pairs = [f'"{name}": {text}' for name, text in members.items() if rng.random() < 0.8]
    if rng.random() < 0.1:  # a name twice, perhaps in another spelling
        name = rng.choice(("a", r"\u0061", "b", "o"))
        pairs.insert(rng.randint(0, len(pairs)), f'"{name}"\n:\t{_random_value(rng, depth)}\r')
    return "{" + ", ".join(pairs) + "}"


def _random_value(rng: Random, depth: int) -> str:
    chance = rng.random()
    if chance < 0.01:
        return rng.choice(ODD_VALUES)
    if chance < 0.03 and depth:
        return _random_object(rng, depth - 1)
    if chance < 0.25 and depth:
        return f"[ {' , '.join(_random_value(rng, depth - 1) for _ in range(rng.randrange(4)))} ]"
    return rng.choice(SCALARS)
