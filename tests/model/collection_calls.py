"""Draws calls of a collection over drawn models, and judges them by plain Python on the loaded objects (P21)."""

import json
import operator
import random
import re
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from random import Random
from typing import Annotated, Any
from uuid import UUID

import msgspec
import pydantic
from hypothesis import strategies as st
from support import generated_models as drawn
from support.generated_models import LIBRARIES, ONLY_PYDANTIC, Colour, FieldPlan, Kind, ModelPlan, Point

from ringhold import AsyncClient, Conflict, Index, InvalidRequest, MigrationFailed, ModelMismatch, PartlyPatched, Set
from ringhold.api.client._collections.schema.descriptors import Default, descriptor_of
from ringhold.api.client._collections.schema.loading import load_model
from ringhold.api.client._collections.schema.models import model_fields

from .filters import words_of

ORDERS = {"$lt": operator.lt, "$lte": operator.le, "$gt": operator.gt, "$gte": operator.ge}
TYPES = {"string": str, "double": float, "bool": bool, "array": list | set}
REFUSALS = (ModelMismatch, InvalidRequest, Conflict, PartlyPatched)


@dataclass(frozen=True)
class Shape:
    """A type with `values`, and `spellings` that another program may store. `leaves` has the operands for each path."""

    name: str
    annotation: Any
    values: tuple[Any, ...]
    spellings: tuple[str, ...] = ()
    leaves: dict[str, tuple[Any, ...]] | None = None
    libraries: tuple[str, ...] = LIBRARIES


@dataclass
class Call:
    price: Decimal = Decimal("9.50")
    length: timedelta | None = None


class Line(pydantic.BaseModel):
    size: int = pydantic.Field(9, validation_alias=pydantic.AliasChoices("size", "count"))
    done: bool | None = None


class Cat(msgspec.Struct, tag=True):
    lives: int = 9


class Dog(msgspec.Struct, tag=True):
    lives: int = 1


def coded(kind: Any, read: Any, write: Any) -> Any:
    return Annotated[kind, pydantic.BeforeValidator(read), pydantic.PlainSerializer(write)]


INTS = (1, 9, 20)
TEXTS = ("ann", "Ann", "bob")
PRICES = (Decimal("9.50"), Decimal("20.00"), Decimal(100))
SPANS = (timedelta(seconds=9), timedelta(seconds=100), timedelta(days=2))
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
MOMENTS = (NOON, NOON.replace(hour=14, tzinfo=timezone(timedelta(hours=5))), NOON + timedelta(days=40))
NAIVE = tuple(each.replace(tzinfo=None) for each in MOMENTS)
ByName = coded(Colour, lambda it: Colour[it] if isinstance(it, str) else it, lambda it: it.name)
Cents = coded(Decimal, lambda it: Decimal(it) / 100 if isinstance(it, int) else it, lambda it: int(it * 100))
Seconds = Annotated[datetime, pydantic.PlainSerializer(lambda it: int(it.timestamp()))]
Stripped = Annotated[str, pydantic.StringConstraints(strip_whitespace=True)]
CALLS = ([], [Call()], [Call(PRICES[1], SPANS[0]), Call(PRICES[2], SPANS[2])])
LINES = ([], [Line()], [Line(size=1, done=True), Line(size=20, done=False)])
OLD_LINES = ('[{"count":"20"},{}]', '[{"done":"yes"},{"done":false,"size":true}]')
CARDS = (drawn.Card(number=1), drawn.Card(number=9), drawn.Cash())

SHAPES = (
    Shape("int", int, INTS, ('"9"', "9.0", "true", '"2_0"')),
    Shape("optional", int | None, (None, *INTS), ('"9"',)),
    Shape("float", float, (0.1, 1 / 3, 20.0), ("0.10000000000000001", "20", '"0.1"')),
    Shape("decimal", Decimal, PRICES, ("9.5", '"1E+2"', '"2_0"')),
    Shape("bool", bool, (False, True), ('"true"', "0", "1")),
    Shape("text", str, TEXTS),
    Shape("optional text", str | None, (None, *TEXTS)),
    Shape("time", datetime, MOMENTS, ("1767268800", '"2026-01-01t12:00:00z"', '"2026-01-01T13:00:00+01:00"')),
    Shape("naive time", datetime, NAIVE),
    Shape("any time", datetime | None, (None, NOON, NAIVE[2])),
    Shape("day", date, (date(2026, 1, 1), date(2026, 2, 1)), ('"2026-01-01T00:00:00+05:00"', "1767225600")),
    Shape("duration", timedelta, SPANS, ('"PT1M40S"', '"PT48H"', "9")),
    Shape("uuid", UUID, (UUID(int=10), UUID(int=2**100)), (f'"{10:032X}"', f'"{UUID(int=10).urn}"')),
    Shape("enum", Colour, tuple(Colour)),
    Shape("number or text", int | str, (1, 9, "9", "ann"), ("9.0",)),
    Shape("untyped", Any, (None, 1, 0.1, "ann"), ("0.10000000000000001",)),
    Shape("texts", list[str], ([], ["ann"], ["bob", "Ann"]), (), {"": TEXTS, ".0": TEXTS}),
    Shape("numbers", list[int] | None, (None, [], [1], [20, 9]), ('["9",true]',), {"": INTS, ".1": INTS}),
    Shape("prices", list[Decimal], ([], [PRICES[0]], list(PRICES)), ("[9.5,20]",), {"": PRICES}),
    Shape("set", set[int], (set(), {1}, {9, 20}), ("[1,1]", "[20,9]"), {"": INTS}),
    Shape("dict", dict[str, int], ({}, {"a": 1}, {"a": 9, "b": 1}), ('{"a":"9"}',), {".a": INTS}),
    Shape("point", Point | None, (None, Point(1), Point(9, 9)), ('{"x":1}',), {".x": INTS, ".y": (0, 9)}),
    Shape("calls", list[Call], CALLS, ('[{},{"price":20}]',), {".price": PRICES, ".length": SPANS}),
    Shape("lines", list[Line], LINES, OLD_LINES, {".size": INTS, ".done": (False, True), ".0.size": INTS}),
    Shape("pets", Cat | Dog, (Cat(), Dog(), Dog(9)), ('{"type":"Cat"}',), {".lives": INTS}, LIBRARIES[2:]),
    Shape(
        "cards", drawn.Card | drawn.Cash, CARDS, ("{}",), {".number": INTS, ".kind": ("card", "cash")}, ONLY_PYDANTIC
    ),
    Shape("lowered", Annotated[str, pydantic.AfterValidator(str.lower)], TEXTS, ('"Ann"',), None, ONLY_PYDANTIC),
    Shape("stripped", Stripped, TEXTS, ('" ann "',), None, ONLY_PYDANTIC),
    Shape("joined", drawn.Joined, (["ann"], ["bob", "Ann"]), ('["bob"]',), {"": TEXTS}, ONLY_PYDANTIC),
    Shape("by name", ByName, tuple(Colour), (), None, ONLY_PYDANTIC),
    Shape("cents", Cents, PRICES, ('"9.5"',), None, ONLY_PYDANTIC),
    Shape("seconds", Seconds, MOMENTS, ('"2026-01-01T12:00:00Z"',), None, ONLY_PYDANTIC),
)


def values_of(value: Any, path: str) -> list[Any]:
    """One value for each element of a list on the way. A missing one is `...`."""
    if not path:
        return [value]
    name, _, rest = path.partition(".")
    if isinstance(value, list) and name.isdigit():
        return values_of(value[int(name)] if int(name) < len(value) else ..., rest)
    if isinstance(value, list):
        return [each for element in value for each in values_of(element, path)]
    found = value.get(name, ...) if isinstance(value, dict) else getattr(value, name, ...)
    is_as_if_missing = found is None and name != "echo" and model_fields(type(value))[name].default is None
    return values_of(... if is_as_if_missing else found, rest)


def plain(value: Any) -> Any:
    return None if value is ... else value.value if isinstance(value, Enum) else value


def holds(name: str, operand: Any, values: list[Any]) -> bool:
    """Raises TypeError where Python does, except for None and for a text against a number."""
    elements = [each for value in values if isinstance(value, list | set) for each in value]
    flat = [plain(each) for each in (*values, *elements)]
    if name in ORDERS:
        bound = plain(operand)
        ordered = [each for each in flat if not isinstance(each, list | set | None)]
        return any(ORDERS[name](each, bound) for each in ordered if isinstance(each, str) == isinstance(bound, str))
    return {
        "$eq": lambda: plain(operand) in flat,
        "$ne": lambda: plain(operand) not in flat,
        "$in": lambda: any(plain(each) in flat for each in operand),
        "$nin": lambda: not any(plain(each) in flat for each in operand),
        "$all": lambda: all(plain(each) in flat for each in operand),
        "$exists": lambda: any(each is not ... for each in values) == operand,
        "$prefix": lambda: any(isinstance(each, str) and each.startswith(operand) for each in flat),
        "$size": lambda: any(isinstance(each, list | set) and len(each) == operand for each in values),
        "$type": lambda: any(isinstance(plain(it), TYPES[operand]) for it in (*values, *elements) if it is not ...),
        "$regex": lambda: any(isinstance(each, str) and re.search(operand, each) for each in flat),
        "$words": lambda: words_of(operand) <= {word for it in flat if isinstance(it, str) for word in words_of(it)},
        "$not": lambda: not all(holds(*each, values) for each in operand.items()),
        "$elemMatch": lambda: any(matches(operand, each) for each in elements),
    }[name]()


def matches(wanted: dict[str, Any], value: Any) -> bool:
    logical = {"$and": all, "$or": any, "$nor": lambda results: not any(results)}

    def is_met(name: str, condition: Any) -> bool:
        if name in logical:
            return logical[name](matches(each, value) for each in condition)
        if name.startswith("$"):
            return holds(name, condition, [value])
        return all(holds(*each, values_of(value, name)) for each in condition.items())

    return all(is_met(*each) for each in wanted.items())


def in_reverse(wanted: Any, name: str = "") -> Any:
    """The same filter with its conditions, and the values of its lists, in the opposite order."""
    if name in ("$and", "$or", "$nor", "$in", "$nin", "$all"):
        return [in_reverse(each) for each in reversed(wanted)]
    return {each: in_reverse(wanted[each], each) for each in reversed(wanted)} if type(wanted) is dict else wanted


def measured(name: str, values: list[Any]) -> Any:
    """A float counts with the digits that it is written with."""
    values = [each for each in values if plain(each) is not None]
    if name == "$count":
        return len(values)
    if name in ("$min", "$max"):
        return (min if name == "$min" else max)(values, key=plain, default=None)
    total = sum(Fraction(str(each)) for each in values)
    return float(total) if name == "$sum" else float(total / len(values)) if values else None


class Trial:
    """One drawn model with its records. `outcomes` counts calls as right, raised or wrong."""

    KEY_TYPES: tuple[type, ...] = (bytes, int, str)

    def __init__(self, client: AsyncClient, seed: int, *, is_computed: bool = False) -> None:
        self.dice = dice = random.Random(seed)
        self.client = client
        self.outcomes: Counter[str] = Counter()
        self.wrong: list[str] = []
        first = SHAPES[seed % len(SHAPES)]
        library = dice.choice([*first.libraries, first.libraries[0]])
        self.shapes = {"first_field": first, "second": dice.choice([it for it in SHAPES if library in it.libraries])}
        options = [None, None, None, *(each for each in drawn.OPTIONS[library] if each not in drawn.LOSSY_OPTIONS)]
        fields = [FieldPlan("group", Kind("text", str, st.nothing()), None, ())]
        self.leaves: dict[str, tuple[Any, ...]] = {}
        for name, shape in self.shapes.items():
            default = dice.choice([(), (shape.values[0],), (dice.choice(shape.values),)])
            fields.append(
                FieldPlan(name, Kind(shape.name, shape.annotation, st.nothing()), dice.choice(options), default)
            )
            self.leaves |= {name + path: each for path, each in (shape.leaves or {"": shape.values}).items()}
        settings = dice.sample([each for each in drawn.SETTINGS[library] if each != "id"], dice.randrange(2))
        self.plan = ModelPlan(library, tuple(fields), frozenset(settings))
        self.computed = first if is_computed and library in ONLY_PYDANTIC else None
        if self.computed:
            self.leaves |= {"echo" + path: each for path, each in (first.leaves or {"": first.values}).items()}
        self.model: Any = self._built()
        self.seed = seed
        self.key_type = self.KEY_TYPES[seed % len(self.KEY_TYPES)]
        self.records: Any = self._opened()
        self.stored = dict(self._drawn_records())
        self.objects = {key: load_model(self.model, text) for key, text in self.stored.items()}
        shapes = self.shapes | {"echo": first}
        self.single = [it for it in self.leaves if not isinstance(shapes[it.split(".")[0]].values[-1], list | set)]
        self.ordered: str | None = None
        self.asked: Any = None

    def _opened(self) -> Any:
        return self.client.collection(self.model, prefix=f"{self.seed}/", key_type=self.key_type)

    def _built(self) -> Any:
        """The computed field `echo` has the value of the first field."""
        model = self.plan.build()
        if not self.computed:
            return model
        echo = pydantic.computed_field(property(lambda it: it.first_field), return_type=self.computed.annotation)
        return type("Computing", (model,), {"echo": echo})

    def _key(self, text: bytes) -> Any:
        return text if self.key_type is bytes else self.key_type(text.decode())

    async def _present(self) -> dict[Any, bytes]:
        return {self._key(it.key): it.value async for it in self.client.namespace(self.records.prefix).scan()}

    def _drawn_records(self) -> Any:
        """Half of the models also have old records: without a field, or with another name or spelling of it."""
        has_old_records = self.dice.random() < 0.5
        for number in range(8):
            value = self.model(group="g", **{name: self.dice.choice(it.values) for name, it in self.shapes.items()})
            document = msgspec.json.decode(self.records.codec.encode(value), type=dict[str, msgspec.Raw])
            if has_old_records and number > 2:
                field = model_fields(self.model)[self.dice.choice(list(self.shapes))]
                document.pop(field.stored_name, None)
                if spelling := self.dice.choice(["", *self.shapes[field.name].spellings]):
                    document[self.dice.choice(field.names)] = msgspec.Raw(spelling)
            with suppress(ModelMismatch):
                load_model(self.model, text := msgspec.json.encode(document))
                yield self._key(b"%d" % number), text

    async def run(self, rounds: int) -> None:
        await self._store()
        for _ in range(rounds):
            for call in self._calls_without_indexes():
                await self._judge(call)
        await self._order_by_foreign_index(rounds)
        if await self._create_indexes():
            for _ in range(rounds):
                for call in self._calls_with_indexes():
                    await self._judge(call)
            # Only now: by a declared index, a query may miss the records that `check` lists (P21's exception).
            await self._judge(self.patch_first)
            await self._judge(self.in_shard)
        for each in await self.client.list_indexes():
            await self.client.drop_index(each.name, wait=True)

    def _calls_without_indexes(self) -> list[Any]:
        return [self.scan, self.count, self.query, self.aggregate, self.delete, self.patch_matches, self.edit]

    def _calls_with_indexes(self) -> list[Any]:
        edits = [self.edit] if self.computed else []
        return [self.query, self.order, self.aggregate, self.find, self.delete_matches, *edits]

    async def _store(self) -> None:
        await self.client.batch([Set(self.records.key(key), text) for key, text in self.stored.items()])

    async def _order_by_foreign_index(self, rounds: int) -> None:
        """Another program creates an index without the model. It has its own dice, so that other draws stay alike."""
        dice, self.dice = self.dice, Random(f"foreign {self.seed}")
        for path in self.single[:3]:
            field = descriptor_of(self.model, path)
            is_in_union = any(step.default is Default.UNKNOWN and not step.is_computed for step in field.steps)
            if field.is_read_by_code or field.is_written_by_code or is_in_union:
                continue  # an index may misplace a value that only the model's code gives (P21's exception)
            fields = [model_fields(self.model)["group"].stored_name, field.stored]
            with suppress(Conflict):  # a record has a value that no index can have
                await self.client.create_index("foreign", prefix=self.records.prefix, fields=fields)
                self.ordered = path
                for _ in range(rounds):
                    await self._judge(self.order_of_group)
            await self.client.drop_index("foreign", wait=True)
        self.dice, self.ordered = dice, None

    async def order_of_group(self, _wanted: Any, _keys: list[bytes]) -> Any:
        """The nodes refuse to sort a record that relies on a default factory."""
        try:
            return await self.order({}, list(self.objects))
        except ModelMismatch as error:
            if "can't sort" not in str(error) or not descriptor_of(self.model, self.ordered).has_computed_default:
                raise
        return None, None

    async def _create_indexes(self) -> bool:
        """An index may miss only what `check` lists, and no longer after `migrate`."""
        path = self.dice.choice([each for each in self.leaves if not any(map(str.isdigit, each))])
        path = path.replace("first_field", "echo") if self.computed else path
        self.ordered = path if path in self.single else None
        self.model = self._built()
        fields = {"group": ["group"], "both": ["group", path], "one": [path]}
        self.model.__indexes__ = [Index(name, *each) for name, each in fields.items()]
        try:
            self.records = self._opened()
            await self.records.ensure_indexes(check_records=False)
        except ModelMismatch, Conflict:
            return False
        if await self.records.check():
            try:
                await self.records.migrate()
            except MigrationFailed:
                return False
            present = await self._present()
            if any(b"0.10000000000000001" in present[self._key(it.key)] for it in await self.records.check()):
                return False  # without a function, `migrate` keeps the digits that a float does not hold
        self.stored = await self._present()
        self.objects = {key: load_model(self.model, text) for key, text in self.stored.items()}
        return True

    async def _judge(self, call: Any) -> None:
        wanted = self._filter()
        self.asked = None
        try:
            keys = [key for key, value in self.objects.items() if matches(wanted, value)]
        except TypeError:  # Python has no answer
            return
        try:
            found, expected = await call(self._spelled(wanted), keys)
        except REFUSALS as error:
            outcome = "refused by rule" if self._is_by_rule(error) else "raised"
            await self._store()
        else:
            outcome = "right" if found == expected else "wrong"
        self.outcomes[outcome] += 1
        if outcome == "wrong":
            what = f"seed {self.seed}: {call.__name__} {wanted} {self.asked} gives {found}, not {expected}"
            self.wrong.append(f"{what}\n{self.plan}\n{self.stored}")

    def _is_by_rule(self, _error: Exception) -> bool:
        return False

    def _spelled(self, wanted: dict[str, Any]) -> dict[str, Any]:
        return wanted

    def _operators(self, operands: tuple[Any, ...]) -> dict[str, Any]:
        dice = self.dice
        bound = dice.choice([each for each in operands if each is not None])
        choices = [{name: dice.choice([*operands, *operands, None])} for name in ("$eq", "$ne", "$eq", "$ne")]
        choices += [{name: dice.sample(operands, 2)} for name in ("$in", "$nin", "$all")]
        choices += [{name: bound} for name in ORDERS if not isinstance(bound, bool)]
        choices += [{"$exists": dice.random() < 0.5}, *([{"$prefix": bound[:1]}] if isinstance(bound, str) else [])]
        if isinstance(bound, str):
            choices += [{"$regex": dice.choice(["^an", "n$", re.compile("^A.N", re.IGNORECASE)])}]
        if isinstance(bound, str | int | float):
            choices += [{"$type": dice.choice(list(TYPES))}]
        operators = dice.choice(choices) | (dice.choice(choices) if dice.random() < 0.2 else {})
        if "$regex" in operators and (own := Random(repr(bound) + repr(operators))).random() < 0.4:
            operators = {"$words": own.choice(["ann", "USER ann", "a b", bound + " a"])}
        return {"$not": operators} if dice.random() < 0.15 else operators

    def _of_elements(self, shape: Shape) -> dict[str, Any]:
        path = self.dice.choice([each for each in shape.leaves if not each[1:2].isdigit()])
        operators = self._operators(shape.leaves[path])
        return {path[1:]: operators} if path else operators

    def _filter(self, depth: int = 2) -> dict[str, Any]:
        dice = self.dice
        if depth and dice.random() < 0.25:
            return {dice.choice(["$and", "$or", "$nor"]): [self._filter(depth - 1), self._filter(depth - 1)]}
        name, shape = dice.choice(list(self.shapes.items()))
        if shape.leaves and dice.random() < 0.15:
            return {name: {dice.choice(["$eq", "$ne"]): dice.choice(shape.values)}}
        if isinstance(shape.values[-1], list | set) and dice.random() < 0.25:
            return {name: {"$elemMatch": self._of_elements(shape)}}
        if isinstance(shape.values[-1], list | set) and dice.random() < 0.15:
            return {name: {"$size": dice.randrange(3)}}
        path = dice.choice(list(self.leaves))
        return {path: self._operators(self.leaves[path])}

    async def scan(self, wanted: Any, keys: list[bytes]) -> Any:
        first = self.records.scan(prefix="", filter=wanted, limit=2)
        pages = [[each.key async for each in first], []]
        if token := first.next_page_token:
            pages[1] = [
                key async for key in self.records.scan(prefix="", filter=wanted, page_token=token, keys_only=True)
            ]
        return pages, [keys[:2], keys[2:]]

    async def count(self, wanted: Any, keys: list[bytes]) -> Any:
        return await self.records.count(filter=wanted), len(keys)

    async def query(self, wanted: Any, keys: list[bytes]) -> Any:
        found = self.records.query(wanted, allow_scan=True, page_size=3)
        return (sorted([each.key async for each in found]), await found.count()), (keys, len(keys))

    async def in_shard(self, wanted: Any, keys: list[bytes]) -> Any:
        """A shard of the same records, whose queries add the shard key for the index "both"."""
        options = {"prefix": f"shards{self.seed}/", "index_prefix": f"shards{self.seed}.", "key_type": self.key_type}
        whole = self.client.collection(self.model, shard_key="group", **options)
        await whole.ensure_indexes()
        shard = whole.shard("g")
        await self.client.batch([Set(shard.key(key), text) for key, text in self.stored.items()])
        first = shard.query(wanted, limit=2)
        found = [each.key async for each in first]
        if token := first.next_page_token:
            found += [each.key async for each in shard.query(in_reverse(wanted), page_token=token)]
        return (sorted(found), await shard.query(wanted).count()), (keys, len(keys))

    async def find(self, wanted: Any, keys: list[bytes]) -> Any:
        found = [each.key async for each in self.records.find("group", "g", filter=wanted)]
        count = await self.records.count_matches("group", "g", filter=wanted)
        by_value = await self.records.count_by_value("group", filter=wanted)
        return (found, count, by_value), (keys, len(keys), [("g", len(keys))] if keys else [])

    async def order(self, wanted: Any, keys: list[bytes]) -> Any:
        path = self.ordered or "group"
        self.asked = self.dice.choice("+-") + path

        def place(value: Any) -> Any:
            shown = plain(values_of(value, path)[0])
            return shown is not None, not isinstance(shown, str), shown

        found = [
            place(it.value) async for it in self.records.query({"group": "g", **wanted}, order_by=self.asked, limit=3)
        ]
        with suppress(TypeError):  # Python has no order for times with and without an offset
            return found, sorted((place(self.objects[key]) for key in keys), reverse=self.asked[0] == "-")[:3]
        return None, None

    async def aggregate(self, wanted: Any, keys: list[bytes]) -> Any:
        path, by = (self.dice.choice([*self.single, *self.single, "group"]) for _ in range(2))
        kinds = {type(each) for each in self.leaves.get(path, "g") if each is not None}
        names = ["$count", *["$min", "$max"] * (len(kinds) == 1), *["$sum", "$avg"] * (kinds <= {int, float, Decimal})]
        self.asked = name, _, _ = self.dice.choice(names), path, by
        result = await self.records.aggregate({"it": {name: path}}, filter=wanted, group_by=by, allow_scan=True)
        groups: dict[Any, list[Any]] = {}
        for value in map(self.objects.get, keys):
            groups.setdefault(plain(values_of(value, by)[0]), []).extend(values_of(value, path))
        is_rounded = name in ("$sum", "$avg")
        found = {
            self._result(it.key): it["it"] and float(it["it"]) if is_rounded else self._result(it["it"])
            for it in result.groups
        }
        expected = {self._result(key): measured(name, it) for key, it in groups.items()}
        expected = {key: it if is_rounded else self._result(it) for key, it in expected.items()}
        return (found, len(result.groups)), (expected, len(groups))

    def _result(self, value: Any) -> Any:
        return plain(value)

    async def _changed_by(self, call: Any, keys: list[bytes]) -> Any:
        """Also a call that raises must leave the other records alone."""
        try:
            counts = [await call(dry_run=True), await call()]
        finally:
            after = await self._present()
            touched = [key for key, text in self.stored.items() if after.get(key) != text]
            if not set(touched) <= set(keys):
                self.wrong.append(f"seed {self.seed}: {touched} are changed, but only {keys} match")
        await self._store()
        return (counts, touched), ([len(keys)] * 2, keys)

    async def delete(self, wanted: Any, keys: list[bytes]) -> Any:
        return await self._changed_by(lambda **it: self.records.delete_range(prefix="", filter=wanted, **it), keys)

    async def delete_matches(self, wanted: Any, keys: list[bytes]) -> Any:
        return await self._changed_by(lambda **it: self.records.delete_matches("group", "g", filter=wanted, **it), keys)

    async def patch_matches(self, wanted: Any, keys: list[bytes]) -> Any:
        patch = self.records.patch_matches
        return await self._changed_by(lambda **it: patch(wanted, {"group": "h"}, allow_scan=True, **it), keys)

    async def patch_first(self, wanted: Any, keys: list[bytes]) -> Any:
        """The patch ends the match, so the calls take all matches."""
        query = self.records.query({"$and": [wanted, {"group": "g"}]}, allow_scan=True)

        async def drain(*, dry_run: bool = False) -> int:
            if dry_run:
                return int(await query.count())
            taken = [await query.patch_first({"group": "h"}, skip_locked=at % 2 == 1) for at in range(len(keys) + 1)]
            return sum(each is not None and each.value.group == "h" for each in taken)

        return await self._changed_by(drain, keys)

    def _edits(self, shape: Shape, old: Any) -> list[tuple[str, Any, Any]]:
        """Each with its operand, and the value that it gives the field."""
        given = self.dice.choice([each for each in shape.values if each != "Ann"])
        edits = [("changes", given, given)]
        if isinstance(given, list | set) and old is not None:
            condition = self._of_elements(shape)
            kind = type(old)
            return [
                ("append", given, kind([*old, *given])),
                ("add_missing", given, kind([*old, *(each for each in given if each not in old)])),
                ("remove", given, kind(each for each in old if each not in given)),
                ("remove_where", condition, kind(each for each in old if not matches(condition, each))),
            ]
        if type(given) in (int, float, Decimal, str, date, datetime, timedelta):
            with suppress(TypeError):
                edits += [("minimum", given, min(old, given)), ("maximum", given, max(old, given))]
        if type(given) is type(old) and type(old) in (int, float, Decimal):
            edits += [("add", given, type(old)(Decimal(str(old)) + Decimal(str(given))))]
        return edits

    async def edit(self, _wanted: Any, _keys: list[bytes]) -> Any:
        """On a record that `set` has written, it also stores what `set` would."""
        name, shape = self.dice.choice(list(self.shapes.items()))
        key, before = self.dice.choice(list(self.objects.items()))
        kind, operand, expected = self.dice.choice(self._edits(shape, getattr(before, name)))
        self.asked = key, kind, name, operand
        await self.records.patch(key, **{kind: {name: operand}})
        text = (await self.client.get(self.records.key(key))).value
        await self._store()
        after = load_model(self.model, text)
        encode = self.records.codec.encode
        by_set = encode(after) if self.stored[key] == encode(before) and not isinstance(expected, set) else text
        return (getattr(after, name), json.loads(text, parse_float=str)), (
            expected,
            json.loads(by_set, parse_float=str),
        )
