"""What a seed decides once for its whole run: the cluster, its limits, and the keys and values that calls draw from.

Each run uses only a few of everything, so that its operations collide (swarm testing; Groce et al., 2012).
"""

import random
from codecs import BOM_UTF8
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from simulation.checkers.index_model import Definition

from ringhold.api.limits import Limits

from .reference import encoded

Item = TypeVar("Item")

KEYS = (b"r/{a}1", b"r/{a}2", b"r/{a}3", b"r/{b}1", b"r/{b}2", b"r/1", b"r/2", b"r/3", b"s/{a}1", b"s/1", b"s/2")
"""Those with the same hash tag share a partition."""

PREFIXES = (b"", b"r/", b"r/{a}", b"s/", b"r/1")
LAX_JSON = BOM_UTF8 + rb'{"u":"a","n":Infinity,"z":[NaN,"\ud83d"]}'
TEXTS = (b"0", b"1", b"-2", b"9223372036854775807", b"1.5", b"text", b'{"u":"a",}', LAX_JSON)
FIELDS: dict[str, tuple[Any, ...]] = {
    "u": ("a", "ab", "b", "a", "ab", "b", "A", "\N{FULLWIDTH LATIN CAPITAL LETTER A}b", 1, None),
    "n": (1, 2, 2.0, 2.5, -1, "2", True, None),
    "t": (["a"], ["a", "b"], ["b", "b", 1], [], "a", {"x": 1}),
    "o": ({"x": 1}, {"x": "a"}, {"x": None, "y": 2}, [{"x": 1, "y": "a"}, {"x": 2}], 1),
    "pad": ("p" * 60, "p" * 150, "p" * 175),
}
INDEX_VALUES = ("a", "A", "ab", "b", "2", 1, 2, 2.5, -1, True)
EXPLICIT_INDEXES = ("e", "f")
DEFINITIONS = {
    "u": (
        Definition(b"r/", ("u",), unique=True),
        Definition(b"", ("u",), unique=True),
        Definition(b"", ("u",)),
        Definition(b"", ("u",), unique=True, filter='{"n":{"$not":{"$gte":2}}}'),
        Definition(b"r/", ("u:caseless",), unique=True),
        Definition(b"", ("u:caseless",), filter='{"t":{"$ne":"a"}}'),
    ),
    "n": (
        Definition(b"", ("n",)),
        Definition(b"r/", ("o.x:was=y:default=2",)),
        Definition(b"", ("n",), filter='{"u":"a"}'),
    ),
    "t": (Definition(b"r/", ("t",)), Definition(b"r/", ("t",), unique=True)),
    "c": (
        Definition(b"", ("u", "n")),
        Definition(b"r/", ("u", "n"), unique=True),
        Definition(b"", ("n", "t")),
        Definition(b"", ("n", "u:caseless")),
        Definition(b"", ("o.x", "o.y")),
    ),
}
"""The definitions that an index of each name may have."""

SHORT_TTLS_S = (0.01, 0.05, 0.3)
LONG_TTLS_S = (3600.0, 7200.0)


@dataclass(frozen=True)
class World:
    """The settings of a run. Those in `limits`, `constants` and `client` are lower than the product's defaults."""

    seed: int
    nodes: int
    has_slow_disks: bool
    limits: dict[str, int]
    """Fields of `Limits`."""
    constants: dict[str, Any]
    """Limits of the product that are no settings, by their name in its modules."""
    client: dict[str, Any]
    """Fields of `ClientConfig`."""
    drops_anchors: bool = False
    """Writes reach the nodes with only their request ID, like those of a stock gRPC client."""
    forces_ways: bool = False
    """Leaders read through another index wherever they may, in place of comparing the costs."""

    @property
    def value_bytes_max(self) -> int:
        return self.limits.get("value_bytes_max", 2**20)

    @property
    def indexes_per_key_max(self) -> int:
        return self.constants.get("DEFINITIONS_PER_KEY_MAX", 32)

    @property
    def has_small_patch_budget(self) -> bool:
        return "WORK_BYTES_MAX" in self.constants


def draw_world(seed: int) -> World:
    dice = Dice(f"world {seed}")
    limits = dice.some_of(
        value_bytes_max=200, batch_operations_max=16, page_bytes_max=300, page_counted_max=2, page_examined_max=2
    )
    constants = dice.some_of(
        MUTATIONS_PER_COMMAND_MAX=dice.choice((4, 6, 8)),
        RANGE_KEYS_MAX=1,
        KEYS_PER_PAGE_MAX=2,
        PARTITIONS_PER_READ=1,
        STEP_RECORDS_MAX=1,
        OPERATION_WORK=160,
        MATCH_WORK=200,
        CLAIMS_PER_PART_MAX=2,
    )
    if "MUTATIONS_PER_COMMAND_MAX" in constants:
        constants["TRANSACTION_WRITES_MAX"] = constants["MUTATIONS_PER_COMMAND_MAX"]
    if constants.keys() & {"OPERATION_WORK", "MATCH_WORK"}:  # a slice then has two or three of them
        constants["WORK_PER_SLICE"] = 512
        if "MATCH_WORK" in constants:  # leaders stop most reads as large, and gateways repeat them
            constants |= {"SMALL_QUERY_MAX": 1, "SMALL_READ_MIN": 1, "LARGE_READS_MAX": 0, "NEVER_STOPPED": 0}
            constants["GROUP_WORK"] = 1
    if "value_bytes_max" in limits and dice.chance(0.7):  # the budgets are at least a multiple of this limit
        # Any single patch must fit, because the model accepts a refusal only in a batch or a transaction.
        constants |= {"WORK_BYTES_MAX": dice.choice((2800, 3000)), "LOGGED_BYTES_MAX": dice.choice((700, 2000))}
    client = dice.some_of(coalescing_threshold=1, ask_leaders=False)
    has_slow_disks = dice.chance(0.25)
    if has_slow_disks:  # attempts run out of time, and the client repeats them
        client |= {"attempt_timeout_s": 0.04, "bulk_attempt_timeout_s": 0.04}
    if Dice(f"indexes {seed}").chance(0.2):
        constants["DEFINITIONS_PER_KEY_MAX"] = 2
    # On slow disks a write may stay in doubt, and the model does not know that the later chunks then fail.
    if not has_slow_disks and "batch_operations_max" not in limits and Dice(f"chunks {seed}").chance(0.5):
        constants["NODE_LIMITS"] = Limits(batch_operations_max=4)  # the client cuts longer batches
    nodes, forces_ways = dice.choice((1, 1, 1, 3)), Dice(f"ways {seed}").chance(0.6)
    return World(seed, nodes, has_slow_disks, limits, constants, client, seed % 5 == 0, forces_ways)


class Dice(random.Random):
    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def maybe(self, probability: float, choices: Sequence[Item]) -> Item | None:
        return self.choice(choices) if self.chance(probability) else None

    def few(self, choices: Sequence[Item], low: int, high: int) -> list[Item]:
        return self.sample(choices, self.randint(low, high))

    def some_of(self, **choices: Item) -> dict[str, Item]:
        return {name: value for name, value in choices.items() if self.chance(0.5)}


@dataclass
class Palette:
    """The share of all keys, values and options that one run uses."""

    dice: Dice
    keys: list[bytes]
    indexes: list[str]
    fields: dict[str, float]
    """The probability that a document has each field."""
    text_chance: float
    ttl_chance: float
    condition_chance: float
    has_any_edits: bool = True
    """False if a single edit may exceed the budget of patches, whose work the model does not count."""
    weights: dict[type, float] = field(default_factory=dict)
    requests: list[tuple[bytes, Any]] = field(default_factory=list)
    """The writes that were drawn with a request id."""

    @classmethod
    def draw(cls, dice: Dice) -> "Palette":
        return cls(
            dice,
            keys=dice.few(KEYS, 3, 7),
            indexes=["u", *dice.few(sorted(DEFINITIONS), 0, 2)],
            fields={"u": 0.8} | {name: dice.choice((0.1, 0.6)) for name in ("n", "t", "o", "pad")},
            text_chance=dice.choice((0, 0.1, 0.6)),
            ttl_chance=dice.choice((0, 0.1, 0.4)),
            condition_chance=dice.choice((0, 0.1, 0.4)),
        )

    def one_of(self, kinds: Sequence[Any]) -> Any:
        """A call, an operation or a comparison. The run prefers some kinds, and all but leaves out others."""
        for kind in kinds:
            if kind not in self.weights:
                self.weights[kind] = kind.weight * self.dice.choice((0.05, 1, 1, 4))
        return self.dice.choices(kinds, [self.weights[kind] for kind in kinds])[0].draw(self)

    def key(self) -> bytes:
        return self.dice.choice(self.keys)

    def document(self, scale: float = 1.0) -> dict[str, Any]:
        dice = self.dice
        return {name: dice.choice(FIELDS[name]) for name, chance in self.fields.items() if dice.chance(chance * scale)}

    def value(self) -> bytes:
        return self.dice.maybe(self.text_chance, TEXTS) or encoded(self.document())

    def definitions(self, name: str) -> list[Definition]:
        """Those of an index name. In about half of the runs, some of their fields are descending."""
        own = Dice(f"{name} {self.keys}")  # so that recorded seeds keep their draws
        signs = own.choice((("",), ("", "-", "-")))
        return [it._replace(fields=tuple(own.choice(signs) + each for each in it.fields)) for it in DEFINITIONS[name]]

    def explicit(self) -> tuple[tuple[str, Any], ...]:
        entries = [(name, value) for name in EXPLICIT_INDEXES for value in ("a", "ab", 1, 2.5)]
        return tuple(self.dice.few(entries, 1, 3)) if self.dice.chance(0.3) else ()

    def ttl(self) -> float | None:
        return self.dice.maybe(self.ttl_chance, SHORT_TTLS_S + LONG_TTLS_S)

    def condition(self, *kinds: str) -> str | None:
        return self.dice.maybe(self.condition_chance, (*kinds, "version", "version", "old version"))
